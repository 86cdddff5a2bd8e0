package consul

import (
	"log/slog"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/grayfed/grayfed/failover"
)

const defaultService = "grayfed-gateway"

// Options configure a [Publisher]. Package config validates the settings among them.
type Options struct {
	// Address is the agent's API: "http://host:port", "https://host:port" or "unix:///path".
	// CONSUL_ environment variables are ignored.
	Address string
	// TokenFile has the ACL token in its first line, and is read for each request. Optional.
	TokenFile string
	// These are PEM files for https. CAFile defaults to the system's roots. CertFile and KeyFile
	// are read for each connection.
	CAFile, CertFile, KeyFile string

	// Service is the name under which all edges register. Defaults to "grayfed-gateway".
	Service string
	// Entry is this edge's own. Its id in Consul is Service, "-" and Entry.Edge.
	Entry failover.Entry
	// CheckURL is requested by the agent every second. It must answer 200 while the edge is alive,
	// in service or not. Without it, Consul notices a dead edge after 20 s, or when its node dies.
	CheckURL string
	// CheckSkipVerify makes the agent accept any certificate at CheckURL.
	CheckSkipVerify bool

	// OnView gets each confirmed view, twice a second and after changes. It must return quickly.
	OnView func(View)

	Log *slog.Logger
	// Registerer is optional, as are Log and OnView.
	Registerer prometheus.Registerer
}
