package federation

import (
	"encoding/json"
	"fmt"
	"net/netip"
)

// DNSEntry is where DNS sends the clients of an edge. It does not change while the edge runs,
// and is comparable.
type DNSEntry struct {
	// Role is "primary" or "standby"; empty: the edge has no entry.
	Role      string    `json:"role"`
	Addresses Addresses `json:"addresses"`
	Port      uint16    `json:"port"`
	// Weight is the entry's full weight relative to other entries, at least 1.
	Weight int `json:"weight"`
	// TLS is set if the listener at Edge.Data uses TLS.
	TLS bool `json:"tls,omitempty"`
}

// EntryState is the state that an edge reports for its own DNS entry.
type EntryState uint8

// The states. The zero value means that the edge has not reported one.
const (
	EntryUnknown   EntryState = iota
	EntryInService            // DNS should send clients to the edge
	EntryWaiting              // the edge could serve, but is held out of service or is an unneeded standby
	EntryNotReady             // the edge is starting and cannot serve yet
	EntryLeaving              // the edge is draining or has stopped
)

var entryStates = [...]string{"unknown", "in_service", "waiting", "not_ready", "leaving"}

// String returns the name that the API and Consul use.
func (s EntryState) String() string { return nameOf(s, entryStates[:]) }

// MaxAddresses bounds [Addresses].
const MaxAddresses = 8

// Addresses is a comparable list of IP addresses. The unused elements at its end are zero.
type Addresses [MaxAddresses]netip.Addr

// AddressesOf returns the first MaxAddresses addresses of a list.
func AddressesOf(list []netip.Addr) (a Addresses) {
	copy(a[:], list)
	return a
}

// List returns the addresses.
func (a Addresses) List() []netip.Addr {
	n := 0
	for n < len(a) && a[n].IsValid() {
		n++
	}
	return append([]netip.Addr(nil), a[:n]...)
}

// MarshalJSON writes a list of strings.
func (a Addresses) MarshalJSON() ([]byte, error) { return json.Marshal(a.List()) }

// UnmarshalJSON reads a list of strings.
func (a *Addresses) UnmarshalJSON(data []byte) error {
	var list []netip.Addr
	if err := json.Unmarshal(data, &list); err != nil {
		return fmt.Errorf("read addresses: %w", err)
	}
	*a = AddressesOf(list)
	return nil
}
