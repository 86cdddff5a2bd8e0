package gossip

import (
	"fmt"
	"math"
	"net/netip"
	"slices"

	"github.com/hashicorp/memberlist"

	"github.com/grayfed/grayfed/federation"
)

// meta is the metadata of a memberlist node: the facts that do not change while an edge runs.
type meta struct {
	federation.Edge
	federationName string
}

func (m *meta) fields(c *coder) {
	textField(c, 1, &m.ID, federation.MaxNameLength)
	uint64Field(c, 2, &m.Incarnation)
	textField(c, 3, &m.federationName, federation.MaxNameLength)
	textField(c, 4, &m.Cluster, federation.MaxNameLength)
	textField(c, 5, &m.Zone, federation.MaxNameLength)
	textField(c, 6, &m.Region, federation.MaxNameLength)
	textField(c, 7, &m.Data, memberlist.MetaMaxSize)
	if c.decoding || m.DNSEntry.Role != "" {
		nestedField(c, 10, (*dnsEntry)(&m.DNSEntry))
	}
	textField(c, 8, &m.Admin, memberlist.MetaMaxSize)
	textField(c, 9, &m.Peer, memberlist.MetaMaxSize)
}

func (m *meta) valid() bool { return federation.ValidName(m.ID) && m.Incarnation != 0 }

func encodeMeta(name string, e *federation.Edge) []byte {
	return encode(newMessage(kindMeta, nameHash(name)), &meta{*e, name})
}

// decodeMeta returns the edge that a node claims to be, and the name of its federation. It
// ignores the hash in the header, so that an error can name a foreign federation.
func decodeMeta(data []byte) (e federation.Edge, name string, err error) {
	if len(data) < headerLength || data[0] != schema || kind(data[1]) != kindMeta {
		return e, "", fmt.Errorf("%w: node metadata", errMalformed)
	}
	m, err := decode[meta](data[headerLength:])
	if m.DNSEntry.Role == "" { // a role of a later version, which this one could not handle correctly
		m.DNSEntry = federation.DNSEntry{}
	}
	return m.Edge, m.federationName, err
}

type dnsEntry federation.DNSEntry

func (e *dnsEntry) fields(c *coder) {
	roles := []string{"", "primary", "standby"}
	role := uint64(max(slices.Index(roles, e.Role), 0))
	if uint64Field(c, 1, &role); role >= uint64(len(roles)) {
		role = 0
	}
	e.Role = roles[role]
	numberField(c, 2, &e.Port, math.MaxUint16)
	numberField(c, 3, &e.Weight, federation.MaxWeight)
	boolField(c, 5, &e.TLS)
	addressesField(c, 4, &e.Addresses)
}

func (e *dnsEntry) valid() bool {
	return e.Role == "" || e.Addresses[0].IsValid() && e.Port != 0 && e.Weight != 0
}

// addressesField is a list of IP addresses, each in a field of 4 or 16 bytes.
func addressesField(c *coder, tag uint64, v *federation.Addresses) {
	list := v.List()
	if !c.decoding {
		for _, address := range list {
			c.data = appendBytes(c.data, tag, address.Unmap().AsSlice())
		}
	} else if c.tag == tag {
		address, ok := netip.AddrFromSlice(c.value)
		if !ok || len(list) == len(v) {
			c.fail("is not an IP address, or occurs too often")
			return
		}
		v[len(list)] = address.Unmap()
	}
}
