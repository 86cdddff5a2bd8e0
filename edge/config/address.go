package config

import (
	"net"
	"net/netip"
	"net/url"
	"regexp"
	"strconv"
	"strings"
)

const listenRule = "ip:port, localhost:port or :port"

// parseListenAddress parses an address that follows listenRule. ":port" has the unspecified address.
func parseListenAddress(address string) (netip.AddrPort, bool) {
	host, port, ok := splitHostPort(address)
	switch host {
	case "":
		host = "::"
	case "localhost":
		host = "127.0.0.1"
	}
	ip, isIP := parseIP(host)
	return netip.AddrPortFrom(ip.Unmap(), port), ok && isIP
}

func splitHostPort(address string) (host string, port uint16, ok bool) {
	host, digits, _ := net.SplitHostPort(address) // an error leaves no digits
	number, err := strconv.ParseUint(digits, 10, 16)
	return host, uint16(number), err == nil
}

// parseIP parses an IP address without a zone.
func parseIP(text string) (netip.Addr, bool) {
	addr, err := netip.ParseAddr(text)
	return addr, err == nil && addr.Zone() == ""
}

// onLoopback reports whether only this machine can reach a listen address.
func onLoopback(address string) bool {
	parsed, ok := parseListenAddress(address)
	return ok && parsed.Addr().IsLoopback()
}

func validHostPort(text string) bool {
	host, port, ok := splitHostPort(text)
	return ok && port > 0 && host != "" && len(host) <= 253 && !strings.ContainsAny(host, " /?#@%\\")
}

// validHTTPURL accepts http and https URLs with a port, and without user and fragment.
func validHTTPURL(text string) bool {
	u, err := url.Parse(text)
	return err == nil && (u.Scheme == "http" || u.Scheme == "https") && validHostPort(u.Host) && u.User == nil && u.Fragment == ""
}

// validHTTPOrigin accepts http://host:port and https://host:port.
func validHTTPOrigin(text string) bool {
	u, err := url.Parse(text)
	return err == nil && isOrigin(u) && validHTTPURL(text)
}

// isOrigin reports whether a URL has only a scheme, a host and a port.
func isOrigin(u *url.URL) bool {
	return u.User == nil && u.Opaque == "" && (u.Path == "" || u.Path == "/") && u.RawQuery == "" && u.Fragment == ""
}

func isHTTPS(url string) bool { return strings.HasPrefix(strings.ToLower(url), "https:") }

const label = `[a-zA-Z0-9]([a-zA-Z0-9-]{0,61}[a-zA-Z0-9])?` // RFC 1123, section 2.1

var (
	labelPattern  = regexp.MustCompile(`^` + label + `$`)
	domainPattern = regexp.MustCompile(`^` + label + `(\.` + label + `)+\.?$`)
	hostPattern   = regexp.MustCompile(`^[\w-]{1,63}(\.[\w-]{1,63})*$`)
)

// validDomain accepts host names of at least two labels, with or without a final dot.
func validDomain(name string) bool {
	return len(canonicalName(name)) <= 253 && domainPattern.MatchString(name)
}

// validHost accepts an IP address or a DNS name, which may contain underscores.
func validHost(host string) bool {
	_, isIP := parseIP(host)
	return isIP || len(host) <= 253 && hostPattern.MatchString(host) && strings.Trim(host, "0123456789.") != ""
}

// canonicalName returns a DNS name in lower case and without a final dot.
func canonicalName(name string) string { return strings.ToLower(strings.TrimSuffix(name, ".")) }
