package federation_test

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/grayfed/grayfed/federation"
)

func TestAddressPolicy(t *testing.T) {
	policy := federation.NewAddressPolicy(map[netip.AddrPort]string{
		netip.MustParseAddrPort("10.0.0.1:9443"):         "edge a",
		netip.MustParseAddrPort("[::ffff:10.0.0.1]:443"): "edge a",
		netip.MustParseAddrPort("[fd00::1]:9443"):        "edge a",
		netip.MustParseAddrPort("127.0.0.1:9081"):        "edge b",
		netip.MustParseAddrPort("0.0.0.0:2379"):          "etcd",
		netip.MustParseAddrPort("10.0.0.1:2378"):         "",
		netip.MustParseAddrPort("[::]:2377"):             "",
	}, netip.MustParsePrefix("10.9.0.0/16"), netip.MustParsePrefix("fd00:9::/32"))
	for address, want := range map[string]string{
		"10.0.0.7:8080":         "",
		"127.0.0.1:8080":        "",
		"[::1]:80":              "",
		"[2001:db8::1]:80":      "",
		"[::ffff:10.0.0.7]:80":  "",
		"[64:ff9b::8.8.8.8]:80": "", // how networks without IPv4 reach the internet
		"10.0.0.2:9443":         "",
		"10.0.0.1:9081":         "",
		"10.0.0.2:2378":         "",

		"0.0.0.0:80":          "unspecified address",
		"0.0.0.1:80":          "unspecified address",
		"[::]:80":             "unspecified address",
		"[::ffff:0.0.0.0]:80": "unspecified address",
		"224.0.0.1:80":        "multicast or broadcast address",
		"255.255.255.255:80":  "multicast or broadcast address",
		"[ff02::1]:80":        "multicast or broadcast address",
		"169.254.1.1:80":      "link-local address",
		"[fe80::1]:80":        "link-local address",
		"100.100.100.200:80":  "metadata service",
		"168.63.129.16:80":    "metadata service",
		"[fd00:ec2::23]:80":   "metadata service",
		"[fd00:ec2::254]:80":  "metadata service",
		"[fd20:ce::254]:80":   "metadata service",

		"10.0.0.1:9443":           "listener of edge a",
		"10.0.0.1:443":            "listener of edge a",
		"[::ffff:10.0.0.1]:9443":  "listener of edge a",
		"[fd00:0::0001]:9443":     "listener of edge a",
		"127.0.0.1:9081":          "listener of edge b",
		"127.9.9.9:9081":          "listener of edge b",
		"[::1]:9081":              "listener of edge b",
		"[::ffff:127.0.0.1]:9081": "listener of edge b",
		"10.7.7.7:2379":           "listener of etcd",
		"[2001:db8::1]:2379":      "listener of etcd",
		"10.0.0.1:2378":           "address in registration.denied_addresses",
		"10.7.7.7:2377":           "address in registration.denied_addresses",
		"10.9.7.7:80":             "address in registration.denied_addresses",
		"[::ffff:10.9.7.7]:80":    "address in registration.denied_addresses",
		"[fd00:9::1]:80":          "address in registration.denied_addresses",
		"localhost:80":            "address without an IP or a port",
		"10.0.0.7":                "address without an IP or a port",
		"10.0.0.7:0":              "address without an IP or a port",
		"[fe80::1%eth0]:80":       "address without an IP or a port",
	} {
		if got := policy.Deny(address); got != want {
			t.Errorf("%s: %q, want %q", address, got, want)
		}
	}
}

// spellings are the IPv6 addresses that translators and tunnels turn into an IPv4 address, in
// the forms that addresses can be written in.
func spellings(v4 string, port int) (list []string) {
	b := netip.MustParseAddr(v4).As4()
	whole := fmt.Sprintf("%x:%x", uint16(b[0])<<8|uint16(b[1]), uint16(b[2])<<8|uint16(b[3]))
	inverted := fmt.Sprintf("%x:%x", ^(uint16(b[0])<<8 | uint16(b[1])), ^(uint16(b[2])<<8 | uint16(b[3])))
	list = append(list, fmt.Sprintf("%s:%d", v4, port))
	for _, addr := range []string{
		"::ffff:" + v4, "::ffff:" + whole, "0:0:0:0:0:ffff:" + whole, "0000:0000:0000:0000:0000:FFFF:" + v4, "::FFFF:" + whole,
		"::" + v4, "::ffff:0:" + v4, "64:ff9b::" + v4, "64:ff9b::" + whole, "0064:FF9B:0::" + whole,
		"64:ff9b:1::" + v4, "64:ff9b:1:abcd::" + whole,
		fmt.Sprintf("64:ff9b:1:%x:%x:%x::", uint16(b[0])<<8|uint16(b[1]), b[2], uint16(b[3])<<8),  // 48 bits
		fmt.Sprintf("64:ff9b:1:%x:%x:%x::", b[0], b[1], uint16(b[2])<<8|uint16(b[3])),             // 56
		fmt.Sprintf("64:ff9b:1::%x:%x:%x:0", b[0], uint16(b[1])<<8|uint16(b[2]), uint16(b[3])<<8), // 64
		"2002:" + whole + "::", "2002:" + whole + "::1", "2002:" + whole + ":1:2:3:4:5",
		"2001:0:808:808::" + inverted, "2001:0:" + whole + "::1",
		"2001:db8::5efe:" + v4, "2001:db8::200:5efe:" + whole,
	} {
		list = append(list, fmt.Sprintf("[%s]:%d", addr, port), fmt.Sprintf("[%s]:%05d", strings.ToUpper(addr), port))
	}
	return list
}

func TestAddressPolicyKnowsEverySpelling(t *testing.T) {
	policy := federation.NewAddressPolicy(map[netip.AddrPort]string{netip.MustParseAddrPort("10.0.0.1:9443"): "edge a"})
	for _, v4 := range []string{"169.254.169.254", "169.254.0.23", "100.100.100.200", "224.0.0.1", "10.0.0.1"} {
		for _, address := range spellings(v4, 9443) {
			if policy.Deny(address) == "" {
				t.Errorf("%s is allowed, which leads to %s", address, v4)
			}
		}
	}
	for _, address := range spellings("10.0.0.7", 9443) { // the twin
		if reason := policy.Deny(address); reason != "" {
			t.Errorf("%s is denied: %s", address, reason)
		}
	}
	// The network's own NAT64 prefix, which nobody can know.
	if policy.Deny("[2001:db8:64::169.254.169.254]:80") == "" {
		t.Error("the metadata service is allowed behind a network's own NAT64 prefix")
	}
}

// TestDeniedEndpoints: whatever their source, they have no runtime, without which nothing can
// be sent to them, for as long as their address is denied.
func TestDeniedEndpoints(t *testing.T) {
	var reported []string
	f := newFixture()
	f.Catalog = federation.NewCatalog(federation.CatalogOptions{
		Self: "edge-1", NewRuntime: func(*federation.Instance) federation.Runtime {
			r := &runtime{}
			f.made = append(f.made, r)
			return r
		},
		OnDenied: func(i *federation.Instance, reason string) { reported = append(reported, i.String()+" "+reason) },
	})
	at := func(id, address string, revision int64) *federation.Instance {
		i := instance("s", id, "az1", revision)
		i.Address = address
		return i
	}
	check := func(when, id string, denied bool) {
		t.Helper()
		e := f.Snapshot().Endpoint(federation.Key{Service: "s", ID: id})
		if e.Denied() != denied || (e.Runtime == nil) != denied || e.Usable() == denied {
			t.Errorf("%s: %s at %s: denied %t, runtime %v", when, id, e.Address, e.Denied(), e.Runtime)
		}
	}
	f.Replace([]*federation.Instance{at("listed", "169.254.169.254:80", 1), at("well", "10.0.0.1:80", 1)}, 1)
	f.Apply([]federation.Change{put(at("watched", "[::ffff:169.254.169.254]:80", 2))}, 2)
	f.ReplaceLocal("dns", []*federation.Instance{at("resolved", "[fe80::1]:80", 0)})
	for _, id := range []string{"listed", "watched", "resolved"} {
		check("at first", id, true)
	}
	check("at first", "well", false)
	if len(reported) != 3 || reported[0] != "s/listed link-local address" {
		t.Errorf("notified of %q", reported)
	}
	digest := f.Snapshot().Digest

	f.SetAddressPolicy(federation.NewAddressPolicy(map[netip.AddrPort]string{netip.MustParseAddrPort("10.0.0.1:80"): "edge a"}))
	check("an edge listens there", "well", true)
	if j := f.Judgement(f.Snapshot().Endpoint(federation.Key{Service: "s", ID: "well"})); !strings.Contains(j.Reason, "listener of edge a") || j.Status != federation.Unhealthy {
		t.Errorf("judgement: %+v", j)
	}
	if len(reported) != 4 || f.made[0].closed != 1 || f.Snapshot().Digest != digest {
		t.Errorf("notified of %q, runtime closed %d times", reported, f.made[0].closed)
	}
	f.ObserveHealth(time.Now(), federation.HealthRecord{Subject: federation.Key{Service: "s", ID: "well"}, Observer: "edge-1", Incarnation: 1, Seq: 1, Status: federation.Healthy})
	check("somebody says that it is healthy", "well", true)

	f.SetAddressPolicy(federation.NewAddressPolicy(nil))
	check("the edge is gone", "well", false)
	f.Apply([]federation.Change{put(at("listed", "10.0.0.2:80", 3))}, 3)
	check("at another address", "listed", false)
	f.Apply([]federation.Change{{Key: federation.Key{Service: "s", ID: "watched"}, Revision: 4}}, 4)
	if len(f.made) != 3 || f.Snapshot().Unhealthy != 1 {
		t.Errorf("%d runtimes, %d unhealthy", len(f.made), f.Snapshot().Unhealthy)
	}
}
