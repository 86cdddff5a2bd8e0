package dnsserver

import (
	"cmp"
	"log/slog"
	"math/rand/v2"
	"strings"
	"time"

	wire "github.com/miekg/dns"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/grayfed/grayfed/federation/guard"
)

// Options configure a [Server]. Package config validates the settings among them.
type Options struct {
	// Address is the ip:port for UDP and TCP. Port 0 picks a free one.
	Address string
	// Domain is the zone, such as "example.com", of at most 159 bytes. The final dot is optional.
	Domain string
	// TTL is how long resolvers may cache an answer, in whole seconds. 0 disables caching.
	TTL time.Duration
	// Nameservers are up to 13 names for NS records, outside gateway.<domain>. Defaults to
	// ns.<domain>.
	Nameservers []string
	// HTTPS also lists the entries under _https._tcp.
	HTTPS bool
	// Rand must be uniform and safe for concurrent use. Defaults to math/rand/v2.
	Rand func() uint64
	Log  *slog.Logger
	// OnPanic gets the panics of queries. A UDP query gets no answer then, and a TCP
	// connection is closed.
	OnPanic guard.Handler
	// Registerer is optional, as is Log.
	Registerer prometheus.Registerer
}

func (o Options) withDefaults() Options {
	o.Domain = wire.CanonicalName(o.Domain)
	names := make([]string, 0, max(1, len(o.Nameservers)))
	for _, name := range o.Nameservers {
		names = append(names, wire.CanonicalName(name))
	}
	if len(names) == 0 {
		names = append(names, under("ns", o.Domain))
	}
	o.Nameservers = names
	if o.Rand == nil {
		o.Rand = rand.Uint64
	}
	o.Log = cmp.Or(o.Log, slog.New(slog.DiscardHandler))
	return o
}

// gateway returns the name that clients ask for.
func (o *Options) gateway() string { return under("gateway", o.Domain) }

func under(label, name string) string { return label + "." + name }

func isHostLabel(label string) bool {
	if label == "" || len(label) > 63 || label[0] == '-' || label[len(label)-1] == '-' {
		return false
	}
	return strings.Trim(label, "abcdefghijklmnopqrstuvwxyz0123456789-") == ""
}
