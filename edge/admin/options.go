package admin

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/guard"
	"github.com/grayfed/grayfed/registry"
)

// Catalog is the view that answers are made from: a *federation.Catalog.
type Catalog interface {
	Snapshot() *federation.Snapshot
	Judgement(*federation.Endpoint) federation.Judgement
	DenyAddress(zone, address string) string
}

var _ Catalog = (*federation.Catalog)(nil)

// Registry is the part of [registry.Registry] that the API calls. Errors other than that
// package's and federation.FieldErrors are logged and answered with 500.
type Registry interface {
	Register(context.Context, federation.Instance, registry.PutOptions) (federation.Instance, error)
	Deregister(context.Context, federation.Key, registry.PutOptions) (queued bool, err error)
	Update(context.Context, federation.Key, federation.InstanceUpdate, registry.PutOptions) (federation.Instance, error)
	Heartbeat(context.Context, federation.Key) error
	RejectedHeartbeat(federation.Key)
}

// Status says how this edge is.
type Status interface {
	Clock() uint64 // Lamport time
	Registry() api.Registry
	Documents() api.Documents
	SettingsError() string // why the newest edge.yaml was rejected; "": it is valid
}

// Documents are the documents in force.
type Documents interface {
	Routes() api.Routes
	Services() []*federation.Service // by name
	Releases() []*federation.Release // by name
	// Config returns the settings below a key, or those of a document; all for "".
	Config(key string) api.Config
}

// Explainer decides on a request that was not made. The request is well
// formed; method and path are set.
type Explainer interface {
	Explain(r api.ExplainRequest) api.Explanation
}

// Options configure a [Server].
type Options struct {
	// Address is "ip:port", "localhost:port" or ":port". Off loopback it
	// needs the certificate and the tokens.
	Address string
	// CertFile and KeyFile are PEM, read again when they change; empty:
	// cleartext.
	CertFile, KeyFile string
	// TokensFile has the bearer tokens, read again when it changes, one on each
	// line: "read TOKEN", "write TOKEN" or "register SERVICE[,SERVICE...] TOKEN",
	// which allows everything with the instances of these services and nothing
	// else. A token has 16 to 512 printable characters. A line that begins with #
	// is a comment. Empty: everybody who reaches the listener may do everything,
	// except for web pages.
	TokensFile string
	// Hosts are further names that the API may be addressed by without
	// tokens, besides localhost and IP addresses of this machine's loopback.
	Hosts []string
	// HealthAddress is a further listener for /healthz, /readyz and
	// /v1/failover/check, without TLS and tokens; empty: none.
	HealthAddress string

	// AllowedAddresses are the networks of instances that register. Addresses that the catalog
	// denies are refused there, too.
	AllowedAddresses []netip.Prefix
	// MaxInstances is how many instances a service may have before new ones are refused.
	MaxInstances int

	Self    federation.Edge // this edge: id and locality
	Catalog Catalog
	// Registry is first called during Run: creating a registry needs the address that Open binds.
	Registry  func() Registry
	Status    Status
	Documents Documents
	// Certificates are those of the listeners; nil: none speaks TLS.
	Certificates func() []api.Certificate
	Explainer    Explainer
	Failover     Failover
	Events       *Events
	// Ready is nil when the edge serves on a full view, else the reason.
	Ready func() error

	Gatherer   prometheus.Gatherer   // what /metrics tells
	Registerer prometheus.Registerer // for this package's own metrics; may be nil
	Log        *slog.Logger
	// OnPanic gets the panics of handlers. If nil, a panic ends the process.
	OnPanic guard.Handler
}

func (o *Options) validate() error {
	var wrong []error
	bad := func(format string, args ...any) { wrong = append(wrong, fmt.Errorf(format, args...)) }
	if o.Catalog == nil || o.Registry == nil || o.Status == nil || o.Documents == nil ||
		o.Explainer == nil || o.Failover == nil || o.Events == nil || o.Ready == nil || o.Gatherer == nil || o.Log == nil {
		bad("catalog, registry, status, documents, explainer, failover, events, ready, gatherer and log are required")
	}
	address, err := listenAddress(o.Address)
	switch {
	case err != nil:
		bad("address: %w", err)
	case !address.Addr().IsLoopback() && (o.CertFile == "" || o.TokensFile == ""):
		bad("address %s is not loopback: it needs a certificate and a tokens file", o.Address)
	}
	if o.HealthAddress != "" {
		if _, err := listenAddress(o.HealthAddress); err != nil {
			bad("health address: %w", err)
		}
	}
	if len(wrong) > 0 {
		return fmt.Errorf("admin options: %w", errors.Join(wrong...))
	}
	return nil
}

// listenAddress is unspecified for ":port".
func listenAddress(text string) (netip.AddrPort, error) {
	host, portText, err := net.SplitHostPort(text)
	if err != nil {
		return netip.AddrPort{}, fmt.Errorf("found %s, allowed ip:port, localhost:port or :port", federation.Quote(text))
	}
	port, err := strconv.ParseUint(portText, 10, 16)
	ip := netip.IPv6Unspecified()
	switch {
	case err != nil, host == "":
	case strings.EqualFold(host, "localhost"):
		ip = netip.AddrFrom4([4]byte{127, 0, 0, 1})
	default:
		ip, err = netip.ParseAddr(host)
	}
	if err != nil {
		return netip.AddrPort{}, fmt.Errorf("found %s, allowed ip:port, localhost:port or :port", federation.Quote(text))
	}
	return netip.AddrPortFrom(ip.Unmap(), uint16(port)), nil
}

// timeouts bound what a slow client can hold.
type timeouts struct {
	head  time.Duration // of a request
	read  time.Duration // of a request's body
	write time.Duration // without progress of an answer
	idle  time.Duration // between requests: longer than a heartbeat's usual interval
}

func defaultTimeouts() timeouts {
	return timeouts{head: 10 * time.Second, read: 15 * time.Second, write: 30 * time.Second, idle: 2 * time.Minute}
}

const (
	shutdownTimeout = 5 * time.Second
	maxHead         = 16 << 10 // bytes
)
