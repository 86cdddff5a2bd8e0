package addresses_test

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/filter/addresses"
	"github.com/grayfed/grayfed/edge/filter/auth/methodtest"
)

func compile(o addresses.Options) (filter.Filter, error) {
	return o.Compile(filter.Route{Host: filter.NewHost(filter.HostOptions{})}, nil)
}

func networks(texts ...string) (list []netip.Prefix) {
	for _, text := range texts {
		list = append(list, netip.MustParsePrefix(text))
	}
	return list
}

func TestLists(t *testing.T) {
	file := methodtest.Secret
	for name, c := range map[string]struct {
		addresses.Options
		allowed, denied string
	}{
		"deny wins": {
			addresses.Options{Allow: networks("10.0.0.0/8", "10.1.0.0/16"), AllowFile: file("# office\r\n2001:db8::/32 ; all\r\n"), Deny: networks("10.0.0.1/32"), DenyFile: file("2001:db8::1")},
			"10.0.0.0 10.255.255.255 ::ffff:10.2.0.1 2001:db8::2 2001:db8:ffff::", "9.255.255.255 11.0.0.0 10.0.0.1 ::ffff:10.0.0.1 2001:db8::1%eth0 2001:db9:: ::10.0.0.2 unknown",
		},
		"only deny":        {addresses.Options{Deny: networks("::ffff:192.0.2.0/120")}, "192.0.3.0 ::1", "192.0.2.9 unknown"},
		"all of IPv6":      {addresses.Options{Allow: networks("::/0")}, ":: ffff::", "192.0.2.1 ::ffff:192.0.2.1"},
		"all of IPv4":      {addresses.Options{Allow: networks("0.0.0.0/0")}, "0.0.0.0 255.255.255.255", "::1"},
		"empty allow":      {addresses.Options{Allow: []netip.Prefix{}}, "", "192.0.2.1"},
		"empty allow file": {addresses.Options{AllowFile: file("# nobody")}, "", "192.0.2.1"},
	} {
		f, err := compile(c.Options)
		if err != nil {
			t.Fatal(name, err)
		}
		for client := range strings.FieldsSeq(c.allowed + " " + c.denied) {
			if reply := f.Request(methodtest.Request(client)); (reply == nil) != slices.Contains(strings.Fields(c.allowed), client) {
				t.Errorf("%s: %s got %v", name, client, reply)
			}
		}
	}
}

func TestForwardedAddressOfAStrangerDoesNotCount(t *testing.T) {
	rig := methodtest.NewRig(t, addresses.Options{Allow: networks("10.0.0.0/8")})
	rig.Ask("GET", "/", "X-Forwarded-For: 10.0.0.1", "X-Real-IP: 10.0.0.1").Expect(t, 403, "address-denied")
	rig.As("10.0.0.1")
	rig.Ask("GET", "/").Expect(t, 200, "")
}

func TestBadFileIsRejectedAndNotQuoted(t *testing.T) {
	for text, want := range map[string]string{"": "nothing", "::1\nhunter2": "line 2", "10.0.0.1/8": "host bits on line 1", "fe80::1%hunter2": "line 1"} {
		if _, err := compile(addresses.Options{DenyFile: methodtest.Secret(text)}); !strings.Contains(fmt.Sprint(err), want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%q: got %v, want %s", text, err, want)
		}
	}
}

// FuzzDeny compares the sorted ranges with a search through all networks.
func FuzzDeny(f *testing.F) {
	f.Add("10.0.0.0/8\n10.0.0.0/9\n11.0.0.0/8", "10.200.0.1")
	f.Add("2001:db8::/63\n2001:db8::/65", "2001:db8:0:1:ffff::")
	f.Fuzz(func(t *testing.T, text, client string) {
		lists, err := compile(addresses.Options{DenyFile: methodtest.Secret(text)})
		r := methodtest.Request(client)
		if err != nil || !r.ClientAddr().IsValid() {
			return
		}
		denied := lists.Request(r) != nil
		for line := range strings.Lines(text) {
			if network, err := netip.ParsePrefix(strings.TrimSpace(line)); err == nil && network.Contains(r.ClientAddr()) && !denied {
				t.Errorf("%s passes although %s is denied", client, network)
			}
		}
	})
}

func BenchmarkDeny100000(b *testing.B) {
	var text strings.Builder
	for n := range 100_000 {
		fmt.Fprintf(&text, "%d.%d.%d.0/25\n", 10+n>>16, byte(n>>8), byte(n))
	}
	f, err := compile(addresses.Options{DenyFile: methodtest.Secret(text.String())})
	if err != nil {
		b.Fatal(err)
	}
	r := methodtest.Request("10.200.7.200")
	b.ReportAllocs()
	for b.Loop() {
		f.Request(r)
	}
}
