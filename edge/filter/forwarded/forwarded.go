// Package forwarded sets the header fields that tell an upstream where a request comes from,
// and rejects requests that loop.
package forwarded

import (
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
)

// Filter sets X-Request-ID, X-Forwarded-For, -Proto, -Host and -Port, X-Real-IP, Forwarded
// and CDN-Loop. It runs before routing, so that routes cannot match forged values.
//
// Values from an untrusted peer are replaced. A trusted peer's chains are extended, and its
// other fields are kept if they are valid. Lookalikes such as "x_real.ip" are always removed
// (nginx: underscores_in_headers).
type Filter struct {
	// Trusts reports whether an address is a trusted proxy. It is required.
	Trusts func(netip.Addr) bool
	// Federation is this federation's token in CDN-Loop. It is required.
	Federation string
	// RFC7239 adds the field Forwarded, in which Edge, if set, names this edge.
	RFC7239 bool
	Edge    string
}

var _ filter.Filter = (*Filter)(nil)

// maxPasses is how often edges of one federation may forward a request. Services that copy
// header fields and call each other through edges pass several, but rarely more than this.
const maxPasses = 10

var (
	replyLoop  = &filter.LocalReply{Status: 508, Reason: "loop", Detail: "edges of this federation have forwarded the request 10 times already (CDN-Loop)"}
	replyProbe = &filter.LocalReply{Status: 508, Reason: "probe", Detail: "edges do not forward health probes: the instance is registered with the address of an edge"}
)

// watched is the set of fields that the filter reads or replaces.
const watched uint64 = 1<<exchange.FieldXRequestID | 1<<exchange.FieldXRealIP | 1<<exchange.FieldForwarded |
	1<<exchange.FieldXForwardedFor | 1<<exchange.FieldXForwardedProto | 1<<exchange.FieldXForwardedHost | 1<<exchange.FieldXForwardedPort |
	1<<exchange.FieldCDNLoop | 1<<exchange.FieldXGrayProbe | 1<<exchange.FieldXGrayHop | 1<<exchange.FieldLookalike

// Request implements [filter.Filter]. It also sets r.Client.
func (f *Filter) Request(r *filter.Request) *filter.LocalReply {
	in := fields{Fields: &r.Request.Header}
	for i := range in.Len() {
		bit := uint64(1) << in.At(i).ID
		in.repeated |= in.present & bit
		in.present |= bit
	}
	if in.present&watched == 0 {
		f.addFields(r)
		return nil
	}
	if in.has(exchange.FieldLookalike) || in.has(exchange.FieldXGrayHop) {
		in.Del(exchange.FieldLookalike)
		in.Del(exchange.FieldXGrayHop) // only the peer listener accepts it
	}
	passed := in.extend(r, exchange.FieldCDNLoop, f.Federation)
	f.replaceFields(r, &in)
	// Services may copy the probe's field, so it counts only for the host that it names.
	isProbe := func(field exchange.Field) bool {
		return field.ID == exchange.FieldXGrayProbe && field.Value == r.Request.Authority
	}
	switch {
	case countPasses(passed, f.Federation) >= maxPasses:
		return replyLoop
	case in.has(exchange.FieldXGrayProbe) && slices.ContainsFunc(in.All(), isProbe):
		return replyProbe
	}
	return nil
}

// addFields is the fast path for a request that has none of the fields. Codecs need not
// check the values that the edge has formatted or parsed itself.
func (f *Filter) addFields(r *filter.Request) {
	h, authority, scheme := &r.Request.Header, r.Request.Authority, r.Request.Scheme
	h.Append(exchange.Field{Name: "CDN-Loop", Value: f.Federation, ID: exchange.FieldCDNLoop})
	h.Append(exchange.Field{Name: "X-Request-ID", Value: r.ID, ID: exchange.FieldXRequestID, Valid: true})
	h.Append(exchange.Field{Name: "X-Forwarded-For", Value: r.Peer, ID: exchange.FieldXForwardedFor, Valid: true})
	h.Append(exchange.Field{Name: "X-Forwarded-Proto", Value: scheme, ID: exchange.FieldXForwardedProto})
	if authority != "" {
		h.Append(exchange.Field{Name: "X-Forwarded-Host", Value: authority, ID: exchange.FieldXForwardedHost})
	}
	h.Append(exchange.Field{Name: "X-Forwarded-Port", Value: portOf(authority, scheme), ID: exchange.FieldXForwardedPort, Valid: true})
	h.Append(exchange.Field{Name: "X-Real-IP", Value: r.Peer, ID: exchange.FieldXRealIP, Valid: true})
	if f.RFC7239 {
		f.setForwarded(r, "")
	}
}

func (f *Filter) replaceFields(r *filter.Request, in *fields) {
	// keep returns a field's value if it can be believed. Otherwise it sets and returns own.
	keep := func(id exchange.FieldID, valid func(string) bool, own string) string {
		if r.Trusted && in.has(id) && in.repeated&(1<<id) == 0 {
			if value, _ := in.Get(id); value != "" && valid(value) {
				return value
			}
		}
		in.set(id, own)
		return own
	}
	in.set(exchange.FieldXRequestID, r.ID)
	chain := ""
	if r.Trusted {
		chain = in.extend(r, exchange.FieldXForwardedFor, r.Peer)
		r.Client = f.clientOf(chain, r.Peer)
	} else {
		in.set(exchange.FieldForwarded, "")
		in.set(exchange.FieldXForwardedFor, r.Peer)
	}
	proto := keep(exchange.FieldXForwardedProto, func(s string) bool { return s == "http" || s == "https" }, r.Request.Scheme)
	host := keep(exchange.FieldXForwardedHost, func(string) bool { return true }, r.Request.Authority)
	// The listener's own port would be wrong behind a port mapping.
	keep(exchange.FieldXForwardedPort, validPort, portOf(host, proto))
	if realIP := keep(exchange.FieldXRealIP, validAddr, r.Client); !in.has(exchange.FieldXForwardedFor) {
		r.Client = realIP
	}
	if f.RFC7239 {
		f.setForwarded(r, chain)
	}
}

// clientOf returns the last address in an X-Forwarded-For chain that is not a trusted proxy, or
// the first if all are. An invalid entry ends the search, because earlier ones may be forged.
func (f *Filter) clientOf(chain, peer string) (client string) {
	for client = peer; chain != ""; {
		chain = strings.TrimRight(chain, ", \t")
		comma := strings.LastIndexByte(chain, ',')
		last := strings.TrimLeft(chain[comma+1:], " \t")
		addr, err := netip.ParseAddr(last)
		if err != nil {
			break
		}
		if client, chain = last, chain[:max(comma, 0)]; !f.Trusts(addr.Unmap()) {
			break
		}
	}
	return client
}

// countPasses counts a federation's entries in a value of CDN-Loop (RFC 8586).
func countPasses(value, federation string) (n int) {
	for entry := range strings.SplitSeq(value, ",") {
		if name, _, _ := strings.Cut(entry, ";"); exchange.EqualFold(strings.Trim(name, " \t"), federation) {
			n++
		}
	}
	return n
}

// fields is a request's header, with the sets of field ids that it had on arrival.
type fields struct {
	*exchange.Fields
	present, repeated uint64
}

func (f *fields) has(id exchange.FieldID) bool { return f.present&(1<<id) != 0 }

// set replaces a field. An empty value removes it.
func (f *fields) set(id exchange.FieldID, value string) {
	switch {
	case f.has(id) && value == "":
		f.Del(id)
	case f.has(id):
		f.Set(id, value)
	case value != "":
		f.Append(exchange.Field{Name: id.String(), Value: value, ID: id})
	}
}

// extend appends an entry to a list field, and returns the earlier entries. Repeated fields
// become one, because many services read only the first.
func (f *fields) extend(r *filter.Request, id exchange.FieldID, entry string) (earlier string) {
	if f.has(id) {
		start := len(r.Text)
		r.Text = append(appendValues(r.Text, f.Fields, id), entry...)
		all := exchange.View(r.Text[start:])
		earlier, entry = strings.TrimSuffix(all, entry), all
	}
	f.set(id, entry)
	return earlier
}

// appendValues appends each value of a field, followed by a comma.
func appendValues(b []byte, header *exchange.Fields, id exchange.FieldID) []byte {
	for _, field := range header.All() {
		if field.ID == id && field.Value != "" {
			b = append(append(b, field.Value...), ", "...)
		}
	}
	return b
}

// portOf returns the port of an authority, or the default port of the scheme.
func portOf(authority, scheme string) string {
	switch _, port := exchange.SplitAuthority(authority); {
	case port != "" && validPort(port):
		return port
	case scheme == "https":
		return "443"
	}
	return "80"
}

func validPort(text string) bool {
	n, err := strconv.ParseUint(text, 10, 16)
	return err == nil && n > 0
}

func validAddr(text string) bool {
	_, err := netip.ParseAddr(text)
	return err == nil
}
