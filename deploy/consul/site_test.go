package consul

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	wire "github.com/miekg/dns"

	"github.com/grayfed/grayfed/deploy/sitetest"
	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/failover/consul/consultest"
	"github.com/grayfed/grayfed/registry/etcdtest"
)

type edge = sitetest.Edge

// site is edges that answer DNS for example.com.
type site struct {
	*sitetest.Site
	cluster *consultest.Cluster // nil: no Consul
}

// startSite starts edges, each with a Consul agent of its own if there is a cluster.
// more is added to the settings of each.
func startSite(t *testing.T, program string, edges int, cluster *consultest.Cluster, more func(*edge) string) *site {
	t.Helper()
	s := &site{Site: sitetest.New(t, program, edges), cluster: cluster}
	etcd, _ := etcdtest.Start(t)
	for n, e := range s.Edges {
		e.Group = uint32(5001 + n) // see rule
	}
	s.Start(etcd, func(e *edge) string { return s.settings(e) + more(e) }, func(*edge) bool { return true })
	return s
}

func (s *site) settings(e *edge) string {
	text := fmt.Sprintf(`
listen: { address: "%[1]s:8081" }
admin: { address: "%[1]s:9081", health_address: "%[1]s:9181" }
dns: { address: "%[1]s:8600", domain: example.com }
`, e.Address)
	if s.cluster != nil {
		text += fmt.Sprintf("consul: { address: %q }\n", s.cluster.Address(slices.Index(s.Edges, e)))
	}
	return text
}

// awaitStatus waits until what an edge knows about failover passes a check.
func (s *site) awaitStatus(e *edge, what string, check func(*api.Failover) bool) {
	s.T.Helper()
	client, err := api.NewClient(api.ClientOptions{URL: "http://" + e.Address + ":9081"})
	if err != nil {
		s.T.Fatal(err)
	}
	defer client.Close()
	s.Eventually(e.Zone+": "+what, func() error {
		status, err := client.Failover(s.T.Context())
		if err == nil && !check(status) {
			err = fmt.Errorf("it says %+v, %+v, %+v", status.Decision, status.Consul, status.Entries)
		}
		return err
	})
}

// awaitInService waits until DNS sends clients to all edges, with this weight at least.
func (s *site) awaitInService(weight int, edges ...*edge) {
	s.T.Helper()
	for _, e := range edges {
		s.awaitStatus(e, "in service", func(f *api.Failover) bool {
			return f.Decision != nil && f.Decision.InService && f.Decision.Weight >= weight
		})
	}
}

// ask sends a question to the DNS server of an edge.
func ask(ctx context.Context, e *edge, network, name string, kind uint16) (*wire.Msg, error) {
	query := new(wire.Msg)
	query.SetQuestion(name, kind)
	client := wire.Client{Net: network, Timeout: sitetest.Timeout}
	if network == "udp" {
		client.Timeout = time.Second // and then a resolver asks the next server
	}
	answer, _, err := client.ExchangeContext(ctx, query, e.Address+":8600")
	switch {
	case err != nil:
		return nil, err
	case answer.Rcode != wire.RcodeSuccess:
		return nil, errors.New(wire.RcodeToString[answer.Rcode])
	case len(answer.Answer) == 0:
		return nil, errors.New("no record")
	}
	return answer, nil
}
