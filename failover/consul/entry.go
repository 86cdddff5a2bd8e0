package consul

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"net/netip"
	"slices"
	"strings"

	"github.com/hashicorp/consul/api"

	"github.com/grayfed/grayfed/failover"
	"github.com/grayfed/grayfed/federation"
)

const (
	maxEntries   = 1024 // far more than a federation has edges
	maxAddresses = 8    // of one entry
	maxMetaValue = 512  // bytes; Consul's metaValueMaxLength

	// checkTTL is the silence after which an edge's TTL check fails. The edge updates it every
	// second, but an agent without a leader may block two requests for 7 s each.
	checkTTL = "20s"
	// The timing of the HTTP check. One second is Consul's minimum.
	checkInterval, checkTimeout = "1s", "1s"
)

// Keys of the service's metadata. Weight and port use Consul's own fields.
const (
	metaEdge      = "edge"
	metaZone      = "zone"
	metaRole      = "role"
	metaAddresses = "addresses" // separated by commas
)

func serviceID(service, edge string) string { return service + "-" + edge }

// ttlCheckID returns the id of the check that the edge updates.
func ttlCheckID(id string) string { return id + "-held" }

// httpCheckID returns the id of the check that the agent performs.
func httpCheckID(id string) string { return id + "-alive" }

func ttlStatus(inService bool) string {
	if inService {
		return api.HealthPassing
	}
	return api.HealthCritical
}

// registration returns the entry as a Consul service.
func (o *Options) registration(inService bool, weight int) *api.AgentServiceRegistration {
	id := serviceID(o.Service, o.Entry.Edge)
	addresses := make([]string, len(o.Entry.Addresses))
	for i, a := range o.Entry.Addresses {
		addresses[i] = a.Unmap().String()
	}
	meta := map[string]string{
		metaEdge:      o.Entry.Edge,
		metaZone:      o.Entry.Zone,
		metaRole:      o.Entry.Role.String(),
		metaAddresses: strings.Join(addresses, ","),
	}
	checks := api.AgentServiceChecks{{
		CheckID: ttlCheckID(id),
		Name:    "held by the edge",
		TTL:     checkTTL,
		Status:  ttlStatus(inService),
	}}
	if o.CheckURL != "" {
		checks = append(checks, &api.AgentServiceCheck{
			CheckID:       httpCheckID(id),
			Name:          "the edge answers",
			HTTP:          o.CheckURL,
			Interval:      checkInterval,
			Timeout:       checkTimeout,
			TLSSkipVerify: o.CheckSkipVerify,
		})
	}
	return &api.AgentServiceRegistration{
		ID:      id,
		Name:    o.Service,
		Tags:    []string{o.Entry.Zone, o.Entry.Role.String()},
		Meta:    meta,
		Address: addresses[0],
		Port:    int(o.Entry.Port),
		// Consul's DNS also answers with services in the warning state.
		Weights: &api.AgentWeights{Passing: weight, Warning: weight},
		Checks:  checks,
	}
}

// serviceHealth is an element of /v1/health/service. The types of consul/api are not used, because
// decoding them panics on a check whose definition is null.
type serviceHealth struct {
	Node    struct{ Node string }
	Service struct {
		ID          string
		Tags        []string
		Meta        map[string]string
		Address     string
		Port        int
		Weights     api.AgentWeights
		CreateIndex uint64
	}
	Checks []check
}

type check struct{ CheckID, ServiceID, Status, Output string }

// matches reports whether found is the entry that was published.
func (o *Options) matches(found *serviceHealth, p *publication) bool {
	want := o.registration(p.inService, p.weight)
	s := &found.Service
	if s.Address != want.Address || s.Port != want.Port || !slices.Equal(s.Tags, want.Tags) ||
		!maps.Equal(s.Meta, want.Meta) || s.Weights != *want.Weights {
		return false
	}
	for _, wanted := range want.Checks {
		at := slices.IndexFunc(found.Checks, func(c check) bool { return c.CheckID == wanted.CheckID })
		if at < 0 || wanted.TTL != "" && found.Checks[at].Status != wanted.Status {
			return false
		}
	}
	return true
}

// rejection is an entry that was ignored.
type rejection struct {
	where string // node and service id
	err   error
}

// decode returns the valid entries of a service and rejects the rest, since others can write them.
func decode(service string, found []serviceHealth) (entries []failover.ConsulEntry, rejected []rejection) {
	type candidate struct {
		failover.ConsulEntry
		created uint64
		where   string
	}
	best := make(map[string]candidate)
	for i := range found {
		f := &found[i]
		if i == maxEntries {
			rejected = append(rejected, rejection{"the rest", fmt.Errorf("there are %d entries, allowed %d", len(found), maxEntries)})
			break
		}
		c := candidate{where: where(f), created: f.Service.CreateIndex}
		var err error
		if c.ConsulEntry, err = decodeEntry(service, f); err != nil {
			rejected = append(rejected, rejection{c.where, err})
			continue
		}
		// An edge on two nodes has moved. The entry in service wins, or else the newer one.
		if old, twice := best[c.Edge]; twice {
			keepOld := cmp.Or(cmp.Compare(old.created, c.created), cmp.Compare(old.where, c.where)) > 0
			if old.InService() != c.InService() {
				keepOld = old.InService()
			}
			if keepOld {
				c, old = old, c
			}
			rejected = append(rejected, rejection{old.where, fmt.Errorf("edge %s is also at %s", c.Edge, c.where)})
		}
		best[c.Edge] = c
	}
	for _, edge := range slices.Sorted(maps.Keys(best)) {
		entries = append(entries, best[edge].ConsulEntry)
	}
	return entries, rejected
}

// where returns an entry's node and service id, quoted for the log.
func where(f *serviceHealth) string {
	return federation.Quote(f.Node.Node) + " " + federation.Quote(f.Service.ID)
}

func decodeEntry(service string, f *serviceHealth) (failover.ConsulEntry, error) {
	s := &f.Service
	r := failover.ConsulEntry{Entry: failover.Entry{
		Edge:   s.Meta[metaEdge],
		Zone:   s.Meta[metaZone],
		Weight: s.Weights.Passing,
	}}
	var err error
	if r.Role, err = failover.ParseRole(s.Meta[metaRole]); err != nil {
		return failover.ConsulEntry{}, fmt.Errorf("role %s: allowed primary or standby", federation.Quote(s.Meta[metaRole]))
	}
	if r.Addresses, err = parseAddresses(s.Meta[metaAddresses]); err != nil {
		return failover.ConsulEntry{}, err
	}
	if s.Port < 0 || s.Port > math.MaxUint16 {
		return failover.ConsulEntry{}, fmt.Errorf("port is %d, allowed 1 to 65535", s.Port)
	}
	r.Port = uint16(s.Port)
	if err := validEntry(r.Entry); err != nil {
		return failover.ConsulEntry{}, err
	}
	if s.ID != serviceID(service, r.Edge) {
		return failover.ConsulEntry{}, fmt.Errorf("edge %s does not match the service id %s", r.Edge, federation.Quote(s.ID))
	}
	applyChecks(&r, s.ID, f.Checks)
	return r, nil
}

// Check ids and output that Consul generates.
const (
	nodeMaintenance    = "_node_maintenance"
	serviceMaintenance = "_service_maintenance:" // and the service's id
	expired            = "TTL expired"           // prefix of the output
)

// checkOutput returns the output of the TTL check.
func checkOutput(d failover.Decision) string { return d.State.String() + ": " + d.Reason }

// applyChecks derives state, liveness and maintenance from an entry's checks. An agent syncs new
// output at once only if the status changes too. So a critical TTL check means waiting, unless its
// output says leaving.
func applyChecks(r *failover.ConsulEntry, id string, checks []check) {
	r.Alive = true
	for _, c := range checks {
		bad := c.Status != api.HealthPassing && c.Status != api.HealthWarning
		switch {
		case c.CheckID == nodeMaintenance, c.CheckID == serviceMaintenance+id:
			r.Maintenance = r.Maintenance || bad
		case c.CheckID != ttlCheckID(id) || c.ServiceID != id:
			r.Alive = r.Alive && !bad
		case c.Status == api.HealthPassing:
			r.State = federation.EntryInService
		case strings.HasPrefix(c.Output, expired):
			r.Alive = false
		default:
			r.State = federation.EntryWaiting
			if strings.HasPrefix(c.Output, federation.EntryLeaving.String()) {
				r.State = federation.EntryLeaving
			}
		}
	}
}

// parseAddresses parses a comma-separated list of bounded length.
func parseAddresses(text string) ([]netip.Addr, error) {
	if len(text) > maxMetaValue {
		return nil, fmt.Errorf("addresses take %d bytes, allowed %d", len(text), maxMetaValue)
	}
	var addresses []netip.Addr
	for part := range strings.SplitSeq(text, ",") {
		a, err := netip.ParseAddr(part)
		if err != nil {
			return nil, fmt.Errorf("address %s is not an IP address", federation.Quote(part))
		}
		addresses = append(addresses, a.Unmap())
	}
	return addresses, nil
}

// validEntry checks an entry before it is published or accepted.
func validEntry(e failover.Entry) error {
	switch {
	case !federation.ValidName(e.Edge):
		return fmt.Errorf("edge %s is not a name", federation.Quote(e.Edge))
	case !federation.ValidName(e.Zone):
		return fmt.Errorf("zone %s is not a name", federation.Quote(e.Zone))
	case e.Role != failover.Primary && e.Role != failover.Standby:
		return fmt.Errorf("role is %s, allowed primary or standby", e.Role)
	case len(e.Addresses) < 1 || len(e.Addresses) > maxAddresses:
		return fmt.Errorf("there are %d addresses, allowed 1 to %d", len(e.Addresses), maxAddresses)
	case e.Port == 0:
		return errors.New("port is 0, allowed 1 to 65535")
	case e.Weight < 1 || e.Weight > failover.MaxWeight:
		return fmt.Errorf("weight is %d, allowed 1 to %d", e.Weight, failover.MaxWeight)
	}
	for i, a := range e.Addresses {
		a = a.Unmap()
		switch {
		case !a.IsValid() || a.Zone() != "" || a.IsUnspecified() || a.IsMulticast():
			return fmt.Errorf("address %s cannot be reached by clients", a)
		case slices.ContainsFunc(e.Addresses[:i], func(b netip.Addr) bool { return b.Unmap() == a }):
			return fmt.Errorf("address %s is listed twice", a)
		}
	}
	return nil
}
