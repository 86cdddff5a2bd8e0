package rewrite

import (
	"net/netip"
	"regexp"
	"strconv"
	"strings"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/federation"
)

// Host is the host that the upstream sees: a name or address with optional port, or one of the
// constants. X-Forwarded-Host always has the client's.
type Host string

// The hosts that depend on the request.
const (
	HostKeep     Host = ""         // the client's
	HostUpstream Host = "upstream" // the endpoint's address
)

// ParseHost parses the value in a document.
func ParseHost(text string) Host {
	if text == "keep" {
		return HostKeep
	}
	return Host(text)
}

// String is the inverse of ParseHost.
func (h Host) String() string {
	if h == HostKeep {
		return "keep"
	}
	return string(h)
}

func validateHost(wrong *problems, h Host) {
	if h != HostKeep && h != HostUpstream && !validAuthority(string(h)) {
		wrong.add("rewrite.host", federation.Quote(string(h)),
			`keep, upstream, or a fixed host name or address with optional port ("api.example.com:8080", "[2001:db8::1]")`)
	}
}

// validAuthority reports whether text is a DNS name or an IP address (IPv6 in brackets), with or
// without a port.
func validAuthority(text string) bool {
	host, port := exchange.SplitAuthority(text)
	if host != text {
		if number, err := strconv.ParseUint(port, 10, 16); err != nil || number == 0 || strconv.FormatUint(number, 10) != port {
			return false
		}
	}
	if inner, v6 := strings.CutPrefix(host, "["); v6 {
		inner, closed := strings.CutSuffix(inner, "]")
		addr, err := netip.ParseAddr(inner)
		return closed && err == nil && addr.Is6() && addr.Zone() == ""
	}
	return len(host) <= 253 && dnsName.MatchString(host)
}

var dnsName = regexp.MustCompile(`^[\w-]{1,63}(\.[\w-]{1,63})*$`)
