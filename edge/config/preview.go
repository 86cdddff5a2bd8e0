package config

import (
	"net/url"
	"time"

	"github.com/grayfed/grayfed/federation"
)

// MaxPreviews is the largest value of preview.max_total.
const MaxPreviews = 100

// Preview configures the previews that grayfed preview opens.
type Preview struct {
	Enabled               bool
	MaxTotal, MaxPerToken int
	MaxDuration           time.Duration
	URL                   string // a scheme and a host, or empty
}

func (p *Preview) decode(o *object) {
	o.flag("enabled", &p.Enabled).doc("Accepts previews, and sends requests to those of other edges; set it on all edges, and preview: true on routes.")
	o.integer("max_total", &p.MaxTotal, 1, MaxPreviews).or(10).doc("Previews that may be open in the whole federation.")
	o.integer("max_per_token", &p.MaxPerToken, 1, MaxPreviews).or(3).doc("Previews that one token may have open in the whole federation.")
	o.duration("max_duration", &p.MaxDuration, time.Second, 7*day).or(8 * time.Hour).doc("How long a preview may last.")
	isURL := func(text string) bool {
		u, err := url.Parse(text)
		return err == nil && (u.Scheme == "http" || u.Scheme == "https") && u.Hostname() != "" && isOrigin(u)
	}
	o.text("url", &p.URL).check(isURL, "http://host:port or https://host:port, without a path").otherwise("the address of this edge's main listener").
		doc("URL at which testers reach the edges, for links; the host of a route replaces its host.")
}

func (b *Bootstrap) validatePreview(e *federation.FieldErrors) {
	if b.Preview.Enabled && b.TagKeyFile() == "" {
		e.Add("preview.enabled", "true without a key to sign links", "release_tags.key_file, secrets.key_file or gossip.key_file")
	}
}
