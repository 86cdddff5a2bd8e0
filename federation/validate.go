package federation

import (
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Limits on an instance's fields. They keep a stored value below 12 KiB, so that many fit into
// etcd.
const (
	MaxNameLength  = 128 // service, id, cluster, zone, region, version
	MaxTags        = 32
	MaxTagName     = 64
	MaxTagValue    = 256
	maxTagsSize    = 4096 // names and values of all tags together
	MaxPathLength  = 512
	MaxWeight      = 1000
	MaxCapacity    = 1_000_000
	MinTTL         = time.Second
	MaxTTL         = 24 * time.Hour
	DefaultWeight  = 100
	maxAddressSize = 64
)

// FieldError describes an invalid value in one field.
type FieldError struct {
	Field   string `json:"field"`   // path as in JSON: "tags.team"
	Found   string `json:"found"`   // the value, shortened
	Allowed string `json:"allowed"` // the valid values
}

// FieldErrors lists all invalid fields of a document.
type FieldErrors []FieldError

// Error joins all errors in one line.
func (e FieldErrors) Error() string {
	parts := make([]string, len(e))
	for i, f := range e {
		parts[i] = fmt.Sprintf("%s: found %s, allowed %s", f.Field, f.Found, f.Allowed)
	}
	return strings.Join(parts, "; ")
}

// Add appends an error.
func (e *FieldErrors) Add(field, found, allowed string) {
	*e = append(*e, FieldError{Field: field, Found: found, Allowed: allowed})
}

// Err returns e, or nil if e is empty.
func (e FieldErrors) Err() error {
	if len(e) == 0 {
		return nil
	}
	return e
}

// Quote formats a value for an error: quoted, escaped and cut to 64 bytes.
func Quote(text string) string {
	if text == "" {
		return "nothing"
	}
	if len(text) > 64 {
		return strconv.QuoteToASCII(text[:64]) + "... (" + strconv.Itoa(len(text)) + " bytes)"
	}
	return strconv.QuoteToASCII(text)
}

const weightRule = "0 to 1000"

const nameRule = "1 to 128 of a-z A-Z 0-9 . _ -, beginning with a letter or digit"

// ValidName reports whether text can name a service, an instance, a zone, a
// version, an edge or a release: 1 to 128 bytes of a-z A-Z 0-9 . _ -,
// beginning with a letter or digit. Such names need no escaping in a URL, an
// etcd key, a metric label or a header.
func ValidName(text string) bool {
	if len(text) == 0 || len(text) > MaxNameLength || !alphanumeric(text[0]) {
		return false
	}
	for i := range len(text) {
		if c := text[i]; !alphanumeric(c) && c != '.' && c != '_' && c != '-' {
			return false
		}
	}
	return true
}

func alphanumeric(c byte) bool {
	return 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9'
}

// Validate returns nil or a [FieldErrors] with all invalid fields. It checks only the form of
// the address; [AddressPolicy] decides whether the address is allowed.
func (i *Instance) Validate() error {
	var wrong FieldErrors
	name := func(field, text string, required bool) {
		if (text != "" || required) && !ValidName(text) {
			wrong.Add(field, Quote(text), nameRule)
		}
	}
	name("service", i.Service, true)
	name("id", i.ID, true)
	name("zone", i.Zone, true)
	name("cluster", i.Cluster, false)
	name("region", i.Region, false)
	name("version", i.Version, false)
	if _, ok := parseAddress(i.Address); !ok {
		wrong.Add("address", Quote(i.Address), "IP address and port, like 10.0.0.7:8080 or [fd00::7]:8080")
	}
	if i.Weight < 0 || i.Weight > MaxWeight {
		wrong.Add("weight", strconv.Itoa(i.Weight), weightRule)
	}
	if i.Capacity < 0 || i.Capacity > MaxCapacity {
		wrong.Add("capacity", strconv.Itoa(i.Capacity), "0 (not declared) to 1000000")
	}
	switch i.Protocol {
	case "", HTTP1, H2C, H2, HTTPS:
	default:
		wrong.Add("protocol", Quote(string(i.Protocol)), "http/1.1, h2c, h2 or https")
	}
	if ttl := time.Duration(i.TTL); ttl != 0 && (ttl < MinTTL || ttl > MaxTTL) {
		wrong.Add("ttl", ttl.String(), "0 (no heartbeats) or 1s to 24h")
	}
	if p := i.HealthPath; p != "" && (p[0] != '/' || len(p) > MaxPathLength || !printable(p, false)) {
		wrong.Add("healthPath", Quote(i.HealthPath), "a path beginning with /, at most 512 printable ASCII bytes")
	}
	validateTags(&wrong, i.Tags)
	return wrong.Err()
}

func validateTags(wrong *FieldErrors, tags map[string]string) {
	if len(tags) > MaxTags {
		wrong.Add("tags", strconv.Itoa(len(tags))+" tags", "at most 32")
		return
	}
	size := 0
	for tag, value := range tags {
		size += len(tag) + len(value)
	}
	if size > maxTagsSize {
		wrong.Add("tags", strconv.Itoa(size)+" bytes", "at most 4096 bytes in all names and values together")
		return
	}
	names := keysOf(tags)
	slices.Sort(names)
	for _, tag := range names {
		if !ValidName(tag) || len(tag) > MaxTagName {
			wrong.Add("tags", "name "+Quote(tag), "1 to 64 of a-z A-Z 0-9 . _ -, beginning with a letter or digit")
		}
		if value := tags[tag]; len(value) > MaxTagValue || !printable(value, true) {
			wrong.Add("tags."+tag[:min(len(tag), MaxTagName)], Quote(value), "at most 256 printable ASCII bytes")
		}
	}
}

func printable(text string, spaces bool) bool {
	return !slices.ContainsFunc([]byte(text), func(c byte) bool { return c < ' ' || c > '~' || c == ' ' && !spaces })
}

// parseAddress accepts an IP address without a scope zone and a port other than 0.
func parseAddress(address string) (_ netip.AddrPort, ok bool) {
	addr, err := netip.ParseAddrPort(address)
	ok = err == nil && len(address) <= maxAddressSize && addr.Port() != 0 && addr.Addr().Zone() == ""
	return netip.AddrPortFrom(addr.Addr().Unmap(), addr.Port()), ok
}
