package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/edge/workspace"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/guard"
	"github.com/grayfed/grayfed/registry"
)

// Registry is the part of [registry.Registry] that the API calls. Errors other than that
// package's and federation.FieldErrors are logged and answered with 500.
type Registry interface {
	Register(context.Context, federation.Instance, registry.PutOptions) (federation.Instance, error)
	Deregister(context.Context, federation.Key, registry.PutOptions) (queued bool, err error)
	Update(context.Context, federation.Key, federation.InstanceUpdate, registry.PutOptions) (federation.Instance, error)
	Heartbeat(context.Context, federation.Key) error
	RejectedHeartbeat(federation.Key)
	History(ctx context.Context, of federation.Key, limit int) (federation.InstanceHistory, error)
}

// Status reports the state of this edge.
type Status interface {
	Clock() uint64 // Lamport time
	Registry() api.Registry
	Documents() api.Documents
	SettingsError() string // why the newest edge.yaml was rejected; "": it is valid
}

// Documents provides the active documents and settings.
type Documents interface {
	Routes() api.Routes
	Services() []*federation.Service // by name, with the baselines that complete releases have given them
	Releases() []*federation.Release // by name
	// Config returns the settings below a key, or those of a document; all for "".
	Config(key string) api.Config
	// Files returns the files of the active documents, if they are not from etcd.
	Files() []config.File
}

// Explainer routes a request without sending it. The request is valid, and has a method and a
// path.
type Explainer interface {
	Explain(r api.ExplainRequest) api.Explanation
}

// Options configure a [Server].
type Options struct {
	// Address is "ip:port", "localhost:port" or ":port". Off loopback it needs TLS and tokens.
	Address string
	// CertFile and KeyFile are PEM files, reloaded when they change. Without them there is no TLS.
	CertFile, KeyFile string
	// TokensFile has one bearer token per line, and is reloaded when it changes: "read TOKEN",
	// "write TOKEN", or a role with a list of names before the token. "register SERVICES" allows
	// all operations on the instances of these services only. "write WORKSPACES" may read all and
	// change these workspaces, and "diff WORKSPACES" may read all and plan changes of them.
	// "preview SERVICES" may open and list previews of these services only. A token
	// has 16 to 512 printable characters. Lines that begin with # are comments. Without a file,
	// all callers except web pages may do everything.
	TokensFile string
	// HealthAddress, if set, serves /healthz, /readyz and /v1/failover/check without TLS and
	// tokens.
	HealthAddress string

	// AllowedAddresses are the networks in which instances may register, unless the catalog denies
	// it.
	AllowedAddresses []netip.Prefix
	// MaxInstances limits the instances of one service.
	MaxInstances int

	Self    federation.Edge // this edge: id and locality
	Catalog *federation.Catalog
	// Registry is first called during Run: creating a registry needs the address that Open binds.
	Registry  func() Registry
	Status    Status
	Documents Documents
	// Releases and Tags are first called during Run.
	Releases func() Releases
	Tags     func() TagSigner
	Previews Previews
	// Workspaces is first called during Run. It is nil, or returns nil, if the documents are files.
	Workspaces func() *workspace.Manager
	// Certificates returns the certificates of the data and peer listeners. It may be nil.
	Certificates func() []api.Certificate
	Explainer    Explainer
	Failover     func() api.Failover
	Events       *Events
	// Ready returns why the edge is not ready, or nil.
	Ready func() error

	Gatherer   prometheus.Gatherer   // served at /metrics
	Registerer prometheus.Registerer // for this package's own metrics; may be nil
	Log        *slog.Logger
	// OnPanic gets the panics of handlers. If nil, a panic ends the process.
	OnPanic guard.Handler
}

func (o *Options) validate() error {
	if o.Catalog == nil || o.Registry == nil || o.Status == nil || o.Documents == nil || o.Releases == nil || o.Tags == nil || o.Previews == nil ||
		o.Explainer == nil || o.Failover == nil || o.Events == nil || o.Ready == nil || o.Gatherer == nil || o.Log == nil {
		return errors.New("admin: the options Catalog, Registry, Status, Documents, Releases, Tags, Previews, Explainer, Failover, Events, Ready, Gatherer and Log are required")
	}
	address, err := listenAddress(o.Address)
	if err == nil && !address.Addr().IsLoopback() && (o.CertFile == "" || o.TokensFile == "") {
		return fmt.Errorf("admin address %s is not loopback: it needs a certificate and a tokens file", o.Address)
	}
	if err == nil && o.HealthAddress != "" {
		_, err = listenAddress(o.HealthAddress)
	}
	return err
}

// listenAddress parses "ip:port", "localhost:port" or ":port".
func listenAddress(text string) (netip.AddrPort, error) {
	host, port, _ := net.SplitHostPort(text) // after an error, the empty port fails below
	if strings.EqualFold(host, "localhost") {
		host = "127.0.0.1"
	}
	address, err := netip.ParseAddrPort(net.JoinHostPort(cmp.Or(host, "::"), port))
	if err != nil {
		return address, fmt.Errorf("admin address: found %s, allowed ip:port, localhost:port or :port", federation.Quote(text))
	}
	return address, nil
}

// timeouts limit how long a slow client can hold a connection.
type timeouts struct {
	head  time.Duration // for reading a request's header
	read  time.Duration // for reading a request's body
	write time.Duration // without progress in writing a response
	idle  time.Duration // between requests: longer than a heartbeat's usual interval
}

const (
	shutdownTimeout = 5 * time.Second
	maxHead         = 16 << 10 // bytes
)
