package external

import (
	"cmp"
	"crypto/x509"
	"net/netip"
	"strconv"
	"strings"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/grayfed/grayfed/edge/filter"
)

// message is a protocol buffer under construction. The messages of envoy.service.auth.v3 are
// written and read by hand, because their generated code would add 2.7 MB to the binary. The
// tests compare both directions with that code.
type message []byte

func (m message) bytes(field protowire.Number, value []byte) message {
	return protowire.AppendBytes(protowire.AppendTag(m, field, protowire.BytesType), value)
}

// text appends a string. Receivers reject invalid UTF-8, so that becomes "!", as in Envoy.
func (m message) text(field protowire.Number, value string) message {
	if value == "" {
		return m
	}
	return protowire.AppendString(protowire.AppendTag(m, field, protowire.BytesType), strings.ToValidUTF8(value, "!"))
}

func (m message) number(field protowire.Number, value int64) message {
	return protowire.AppendVarint(protowire.AppendTag(m, field, protowire.VarintType), uint64(value))
}

// pairs appends a map<string, string>.
func (m message) pairs(field protowire.Number, pairs map[string]string) message {
	var entry message
	for key, value := range pairs {
		entry = entry[:0].text(1, key).text(2, value)
		m = m.bytes(field, entry)
	}
	return m
}

// checkRequest returns the CheckRequest for r.
func (m *method) checkRequest(r *filter.Request, body *heldBody) message {
	var principal, serverName string
	if state := r.Conn.TLS; state != nil {
		if serverName = state.ServerName; len(state.VerifiedChains) > 0 {
			principal = principalOf(state.VerifiedChains[0][0])
		}
	}
	client := r.Conn.Remote
	if addr := r.ClientAddr(); addr != client.Addr().Unmap() { // behind a trusted proxy, the port is unknown
		client = netip.AddrPortFrom(addr, 0)
	}
	start := message{}.number(1, r.Start.Unix()).number(2, int64(r.Start.Nanosecond()))
	attributes := message{}.
		bytes(1, peer(client).text(4, principal)).                            // source
		bytes(2, peer(r.Conn.Local)).                                         // destination
		bytes(4, message{}.bytes(1, start).bytes(2, m.httpRequest(r, body))). // request
		pairs(10, m.ContextExtensions)
	if serverName != "" {
		attributes = attributes.bytes(12, message{}.text(1, serverName)) // tls_session
	}
	return message{}.bytes(1, attributes)
}

// httpRequest returns an AttributeContext.HttpRequest.
func (m *method) httpRequest(r *filter.Request, body *heldBody) message {
	values := make(map[string][]string)
	for name, value := range m.sentHeaders(r, body) {
		name = strings.ToLower(name)
		values[name] = append(values[name], value)
	}
	headers := map[string]string{":authority": r.Authority, ":method": r.Request.Method, ":path": target(r), ":scheme": scheme(r)}
	for name, list := range values {
		if headers[name] = strings.Join(list, ","); name == "cookie" {
			headers[name] = strings.Join(list, "; ")
		}
	}
	if r.Request.ContentLength > 0 {
		headers["content-length"] = strconv.FormatInt(r.Request.ContentLength, 10)
	}
	if r.Request.Upgrade != "" {
		headers["upgrade"] = r.Request.Upgrade
	}
	var out message
	if body != nil {
		if out = out.bytes(12, body.shown); utf8.Valid(body.shown) { // raw_body
			out = out.bytes(11, body.shown)
		}
	}
	return out.text(1, r.ID).text(2, r.Request.Method).pairs(3, headers).text(4, target(r)).text(5, r.Authority).
		text(6, scheme(r)).number(9, r.Request.ContentLength).text(10, r.Request.Proto.String())
}

// peer returns an AttributeContext.Peer with a socket address.
func peer(at netip.AddrPort) message {
	if !at.IsValid() {
		return nil
	}
	socket := message{}.text(2, at.Addr().Unmap().String()).number(3, int64(at.Port()))
	return message{}.bytes(1, message{}.bytes(1, socket))
}

// principalOf returns the first URI, else the first DNS name, else the subject, as Envoy does.
func principalOf(c *x509.Certificate) string {
	var uri, name string
	if len(c.URIs) > 0 {
		uri = c.URIs[0].String()
	}
	if len(c.DNSNames) > 0 {
		name = c.DNSNames[0]
	}
	return cmp.Or(uri, name, c.Subject.String())
}
