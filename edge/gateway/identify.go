package gateway

import (
	"encoding/binary"
	"net/netip"
	"slices"
	"strings"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/grpcwire"
	"github.com/grayfed/grayfed/edge/releasetag"
)

// identify reads the header fields that the gateway itself acts on. The request keeps a
// trusted peer's id if that is valid, and otherwise gets a new one, as in Envoy.
func (r *activeRequest) identify() {
	header := &r.x.Request.Header
	for i := range header.Len() {
		switch field := header.At(i); field.ID {
		case exchange.FieldXRequestID:
			r.lane.ReceivedID = field.Value
			if r.Trusted && r.ID == "" && validID(field.Value) {
				r.ID = field.Value
			}
		case exchange.FieldXReleaseTag:
			if field.Value != "" { // services that pass the field on send an empty one
				r.Tag.Value = field.Value
				r.tags++
			}
		case exchange.FieldBaggage:
			r.lane.HasBaggage = true
		case exchange.FieldCookie:
			r.cookie = r.cookie || strings.Contains(field.Value, releasetag.Parameter+"=")
		case exchange.FieldTraceparent:
			r.lane.Traceparent = field.Value
		case exchange.FieldXGrayExplain:
			r.explain = r.explain || field.Value == "1"
		case exchange.FieldContentType:
			r.forward.GRPC = r.forward.GRPC || grpcwire.IsGRPC(field.Value)
		default:
		}
	}
	if r.ID == "" {
		r.ID = newID(&r.idBuf, r.g.opts.Rand(), r.g.opts.Rand())
	}
}

func (r *activeRequest) setPeer(remote netip.Addr) {
	r.peerAddr, r.Peer, r.Trusted = remote, "unknown", false
	if addr := remote.Unmap().WithZone(""); addr.IsValid() {
		r.Peer, r.Trusted = exchange.View(addr.AppendTo(r.peerBuf[:0])), r.g.trusts(addr)
	}
}

func (g *Gateway) trusts(addr netip.Addr) bool {
	return slices.ContainsFunc(g.opts.TrustedProxies, func(p netip.Prefix) bool { return p.Contains(addr) })
}

// validID reports whether an id can be logged and passed on as it is.
func validID(id string) bool {
	if len(id) == 0 || len(id) > 128 {
		return false
	}
	for i := range len(id) {
		c := id[i]
		alphanumeric := 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9'
		if !alphanumeric && strings.IndexByte("._~+/=:@-", c) < 0 {
			return false
		}
	}
	return true
}

// newID formats 128 random bits as hexadecimal digits.
func newID(buf *[32]byte, high, low uint64) string {
	const ones = 0x0101010101010101
	for i, bits := range [...]uint64{high, high >> 4, low, low >> 4} {
		// Eight digits at once. Adding 6 carries into bit 4 for those that are letters.
		digits := bits & (15 * ones)
		letters := (digits + 6*ones) >> 4 & ones
		binary.LittleEndian.PutUint64(buf[8*i:], digits+'0'*ones+letters*('a'-'0'-10))
	}
	return exchange.View(buf[:])
}
