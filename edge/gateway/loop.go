package gateway

import (
	"strings"

	"github.com/grayfed/grayfed/edge/exchange"
)

// maxPasses is how often edges of one federation forward a request. A service that copies
// the fields of a request and calls the next service through an edge is no loop, and chains
// of services are rarely longer.
const maxPasses = 10

var (
	replyLoop  = localReply{508, "loop", "edges of this federation have forwarded the request 10 times already (CDN-Loop)"}
	replyProbe = localReply{508, "probe", "edges do not forward health probes: the instance is registered with the address of an edge"}
)

// loop is what a request says about the edges that it has passed.
type loop struct {
	passes int    // how often edges of this federation have forwarded it
	probe  bool   // it is a health probe, sent here because an instance is registered with this edge's address
	way    []byte // value of CDN-Loop
}

// markForwarded adds this federation to CDN-Loop (RFC 8586), whose fields become one: many
// services that copy fields copy the first of each name.
func (c *activeRequest) markForwarded(header *exchange.Fields, met int) {
	name := c.g.opts.Federation
	c.passes = 0
	if met&metLoop == 0 {
		header.Append(exchange.Field{Name: "CDN-Loop", Value: name, ID: exchange.FieldCDNLoop})
		return
	}
	c.way = c.way[:0]
	for _, field := range header.All() {
		if field.ID == exchange.FieldCDNLoop && field.Value != "" {
			c.passes += passesOf(field.Value, name)
			c.way = append(append(c.way, field.Value...), ", "...)
		}
	}
	c.way = append(c.way, name...)
	header.Set(exchange.FieldCDNLoop, view(c.way))
}

// passesOf counts the entries of a federation in a value of CDN-Loop.
func passesOf(value, name string) (n int) {
	for value != "" {
		var entry string
		entry, value, _ = strings.Cut(value, ",")
		entry, _, _ = strings.Cut(entry, ";") // its parameters
		if exchange.EqualFold(strings.Trim(entry, " \t"), name) {
			n++
		}
	}
	return n
}

// refuseCircle refuses a request that edges have forwarded too often, and any health probe.
func (l *loop) refuseCircle() *localReply {
	switch {
	case l.passes >= maxPasses:
		return &replyLoop
	case l.probe:
		return &replyProbe
	}
	return nil
}
