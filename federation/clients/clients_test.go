package clients

import (
	"net/netip"
	"strings"
	"testing"
)

func TestLargest(t *testing.T) {
	for name, c := range map[string]struct {
		open, newcomer string
		among          string
		more           bool
	}{
		"another address":            {"10.0.0.1 10.0.0.1 10.0.0.2", "10.0.0.3", "10.0.0.1", true},
		"the same address":           {"10.0.0.1 10.0.0.1 10.0.0.2", "10.0.0.1", "10.0.0.1", false},
		"one each":                   {"10.0.0.1 10.0.0.2", "10.0.0.3", "10.0.0.1 10.0.0.2", false},
		"many addresses":             {"2001:db8::1 2001:db8::2 2001:db8::3 10.0.0.1 10.0.0.1", "10.0.0.2", "2001:db8::1 2001:db8::2 2001:db8::3", true},
		"another address next to it": {"2001:db8::1 2001:db8::1 2001:db8::2 10.0.0.1", "2001:db8::3", "2001:db8::1", true},
		"next to addresses with one": {"2001:db8::1 2001:db8::2 10.0.0.1", "2001:db8::3", "2001:db8::1 2001:db8::2", false},
		"another network next to it": {"2001:db8::1 2001:db8::1 2001:db8::2", "2001:db8:0:1::1", "2001:db8::1", true},
		"a host of a smaller client": {"10.0.0.1 10.0.0.1 10.0.0.1 10.0.0.2", "10.0.0.2", "10.0.0.1", true},
	} {
		counts := New()
		open := strings.Fields(c.open)
		for _, address := range open {
			counts.Add(netip.MustParseAddr(address))
		}
		among, more := counts.Largest(netip.MustParseAddr(c.newcomer))
		for _, address := range open {
			if got := among(netip.MustParseAddr(address)); got != strings.Contains(" "+c.among+" ", " "+address+" ") || more != c.more {
				t.Errorf("%s: %s is among them: %t, more: %t", name, address, got, more)
			}
		}
		for _, address := range open {
			counts.Remove(netip.MustParseAddr(address))
		}
		if len(counts.addresses) != 0 || len(counts.networks) != 0 {
			t.Errorf("%s: left behind: %v, %v", name, counts.addresses, counts.networks)
		}
	}
}
