package admin

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/grayfed/grayfed/federation"
)

// warnings returns reasons why a registered instance is likely to get no requests. They are not
// errors: a name may be mistyped, but the edge or document may also be added later.
func (s *Server) warnings(i *federation.Instance) (list []string) {
	snap, _, err := s.view()
	if err != nil {
		return nil
	}
	zones, remoteEdges := []string{s.opts.Self.Zone}, false
	for _, e := range snap.Edges {
		zones = append(zones, e.Zone)
		remoteEdges = remoteEdges || e.Data != "" && !onLoopback(e.Data)
	}
	if !slices.Contains(zones, i.Zone) {
		slices.Sort(zones)
		list = append(list, "no edge runs in zone "+i.Zone+", only in "+strings.Join(slices.Compact(zones), ", ")+"; is the zone right?")
	}
	if remoteEdges && onLoopback(i.Address) {
		list = append(list, "edges on other machines cannot reach the loopback address "+i.Address+"; register one that they can reach")
	}
	if reason := s.unselected(i); reason != "" {
		list = append(list, reason)
	}
	return list
}

// unselected returns why the documents give an instance no requests, "" if they do.
func (s *Server) unselected(i *federation.Instance) string {
	var names []string
	for _, service := range s.opts.Documents.Services() {
		if service.Name != i.Service {
			names = append(names, service.Name)
			continue
		}
		if service.Baseline == nil || service.Baseline.Matches(i) {
			return ""
		}
		selectors := []string{"baseline " + service.Baseline.String()}
		for _, release := range s.opts.Documents.Releases() {
			selector, covered := release.Services[i.Service]
			if covered && selector.Matches(i) {
				return ""
			}
			if covered {
				selectors = append(selectors, "release "+release.Name+" "+selector.String())
			}
		}
		return "the version and tags match neither the baseline nor a release of service " + i.Service +
			", so it gets no requests; these select instances: " + strings.Join(selectors, "; ")
	}
	reason := "no document declares service " + i.Service + ", so it gets no requests"
	if similar := federation.Similar(i.Service, names); len(similar) > 0 {
		reason += "; is it " + strings.Join(similar, " or ") + "?"
	}
	return reason
}

func onLoopback(address string) bool {
	at, err := netip.ParseAddrPort(address)
	return err == nil && at.Addr().Unmap().IsLoopback()
}
