package gateway

import (
	"time"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/forward"
)

// Previews are the programs on laptops that serve signed tags; see package preview.
type Previews interface {
	// Find looks for previews among the releases that have admitted a request. name and to are those
	// of the service's preview, if there is one. until is the latest expiry of any, or else zero.
	Find(admitted, service string) (name string, to exchange.Transport, until time.Time)
}

// reasonPreview is the routing reason of a request that goes to a preview.
const reasonPreview = "in-preview"

var replyPreview = &filter.LocalReply{
	Status: 502, Reason: "preview-failed",
	Detail: "the program of the preview accepts no connections or has closed this one, or the preview has just ended",
}

// findPreview reports whether the request goes to a preview.
//
// The other requests in the lane of a preview may be waiting for it, while it is on a breakpoint
// or broken. So they too wait without a retry, and do not count for the analysis of releases.
func (r *activeRequest) findPreview() bool {
	if r.Tag.Admitted == "" || r.g.opts.Previews == nil {
		return false
	}
	name, to, until := r.g.opts.Previews.Find(r.Tag.Admitted, r.forward.Route.Service)
	if until.IsZero() {
		return false
	}
	if r.lane.Exclude(); r.route.preview {
		r.forward.WaitUntil(until)
		r.previewName, r.preview = name, to
	}
	return r.preview != nil
}

// sendToPreview makes the only attempt. The baseline never answers instead: it would look like the preview.
func (r *activeRequest) sendToPreview() *filter.LocalReply {
	if r.AutoHost {
		r.x.Request.Authority = "localhost"
	}
	reply := r.replyFor(r.forward.SendOnce(r.preview))
	if r.reason == forward.ConnectFailed || r.reason == forward.UpstreamFailed {
		return replyPreview
	}
	return reply
}
