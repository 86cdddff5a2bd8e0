// Package hop encodes x-gray-hop, the header field in which edges describe the requests that
// they send to each other, and the results.
//
// The value is "name=value" pairs, separated by ";". Edges of different versions exchange it,
// so the names never change, and unknown names are skipped. Only the peer listener accepts
// the field. Other listeners remove it.
package hop

import (
	"net/netip"
	"strconv"
	"strings"
	"time"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/federation"
)

// Request has what the receiver needs to act as if the sender had reached the endpoint directly.
type Request struct {
	From         string // the sending edge
	Hops         int    // how many edges have forwarded the request, including that one
	Service      string
	Release      string // empty for the baseline
	SelectorHash uint64 // the sender's route.Lane.SelectorHash
	Panicking    bool   // unhealthy endpoints may be used
	MayQueue     bool   // no other zone has a free slot
	Client       string
	Hash         uint64
	Hashed       bool
	AutoHost     bool   // the endpoint's address is sent as the host
	NewConn      bool   // an idle connection has failed, so a new one is needed
	Failed       bool   // an endpoint has already failed the request
	Short        bool   // retries or a queue have used up much of the time
	Tried        string // comma-separated ids of the instances that have failed the request
	Tries        int    // the limit of unsent attempts; 0, from older edges, means MaxTries
	Timeouts     exchange.Timeouts
	// The time until the route's request timeout and the client's grpc-timeout; 0 means none.
	RequestTimeout, ClientTimeout time.Duration
}

const (
	// MaxHops is 1: the receiver serves a request from its own zone or not at all.
	MaxHops = 1
	// MaxTries caps Request.Tries and Result.Tried.
	MaxTries = 3
	// maxTimeout caps all timeouts.
	maxTimeout = 365 * 24 * time.Hour
	// unknownClient stands for a client without an address.
	unknownClient = "unknown"
)

// Append appends the value of x-gray-hop to b.
func (h *Request) Append(b []byte) []byte {
	b = append(append(b, "from="...), h.From...)
	b = strconv.AppendInt(append(b, ";hops="...), int64(h.Hops), 10)
	b = append(append(b, ";service="...), h.Service...)
	if h.Release != "" {
		b = append(append(b, ";release="...), h.Release...)
	}
	b = strconv.AppendUint(append(b, ";selects="...), h.SelectorHash, 16)
	client := h.Client
	if !isAddr(client) {
		client = unknownClient
	}
	b = append(append(b, ";client="...), client...)
	if h.Hashed {
		b = strconv.AppendUint(append(b, ";hash="...), h.Hash, 16)
	}
	if h.Tried != "" {
		b = append(append(b, ";not="...), h.Tried...)
	}
	if h.Tries > 0 {
		b = strconv.AppendInt(append(b, ";tries="...), int64(h.Tries), 10)
	}
	for _, flag := range h.flags() {
		if *flag.set {
			b = append(append(append(b, ';'), flag.name...), "=1"...)
		}
	}
	for _, timeout := range h.durations() {
		if *timeout.d > 0 {
			b = append(append(append(b, ';'), timeout.name...), '=')
			b = strconv.AppendInt(b, max(1, timeout.d.Microseconds()), 10)
		}
	}
	return b
}

type hopFlag struct {
	name string
	set  *bool
}

func (h *Request) flags() [6]hopFlag {
	return [...]hopFlag{
		{"panic", &h.Panicking}, {"host", &h.AutoHost}, {"newconn", &h.NewConn},
		{"waits", &h.MayQueue}, {"short", &h.Short}, {"failed", &h.Failed},
	}
}

type hopDuration struct {
	name string
	d    *time.Duration
}

// durations returns the timeouts of a hop. They are sent in microseconds.
func (h *Request) durations() [7]hopDuration {
	t := &h.Timeouts
	return [...]hopDuration{
		{"connect", &t.Connect}, {"tls", &t.TLS}, {"head", &t.Head}, {"idle", &t.Idle}, {"body", &t.Body},
		{"until", &h.RequestTimeout}, {"hard", &h.ClientTimeout},
	}
}

func isAddr(text string) bool {
	addr, err := netip.ParseAddr(text)
	return err == nil && addr.Zone() == ""
}

// Parse parses a request's x-gray-hop. ok is false if it is malformed or lacks a
// required parameter.
func Parse(text string) (h Request, ok bool) {
	seen := make(map[string]bool, 16)
	for text != "" {
		var pair string
		pair, text, _ = strings.Cut(text, ";")
		name, value, found := strings.Cut(pair, "=")
		if !found || value == "" || seen[name] || !h.set(name, value) {
			return Request{}, false
		}
		seen[name] = true
	}
	ok = seen["from"] && seen["hops"] && seen["service"] && seen["selects"] && seen["client"]
	return h, ok
}

func (h *Request) set(name, value string) bool {
	var err error
	switch name {
	case "from":
		h.From = value
		return federation.ValidName(value)
	case "service":
		h.Service = value
		return federation.ValidName(value)
	case "release":
		h.Release = value
		return federation.ValidName(value)
	case "client":
		h.Client = value
		return value == unknownClient || isAddr(value)
	case "not":
		h.Tried = value
	case "hops":
		h.Hops, err = strconv.Atoi(value)
		return err == nil && h.Hops > 0
	case "tries":
		n, err := strconv.Atoi(value)
		h.Tries = min(n, MaxTries)
		return err == nil && n > 0
	case "selects":
		h.SelectorHash, err = strconv.ParseUint(value, 16, 64)
	case "hash":
		h.Hash, err = strconv.ParseUint(value, 16, 64)
		h.Hashed = true
	default:
		for _, flag := range h.flags() {
			if flag.name == name {
				*flag.set = value == "1"
			}
		}
		for _, timeout := range h.durations() {
			if timeout.name == name {
				var n uint64
				n, err = strconv.ParseUint(value, 10, 63)
				*timeout.d = time.Duration(max(1, min(n, uint64(maxTimeout/time.Microsecond)))) * time.Microsecond
			}
		}
	}
	return err == nil
}

// HasTried reports whether the instance has failed the request before.
func (h *Request) HasTried(id string) bool {
	for known := range strings.SplitSeq(h.Tried, ",") {
		if known == id {
			return true
		}
	}
	return false
}

// The outcomes of a request that one edge sent to another.
const (
	Served       = "served"        // the response is an endpoint's
	NotProcessed = "not-processed" // nothing has reached an endpoint
	Failed       = "failed"        // something may have reached an endpoint
)

// Result is the x-gray-hop of a response.
type Result struct {
	Outcome  string
	Instance string // of the last attempt

	// With NotProcessed:
	Reason string
	Full   bool // only a request limit was reached
	Tried  int  // endpoints that could not be reached, up to MaxTries

	// With Failed:
	Timeout   bool
	Gateway   bool // the failure was not the endpoint's
	RetrySame bool // see [exchange.Error.RetrySame]
}

// Append appends the value of x-gray-hop to b.
func (v *Result) Append(b []byte) []byte {
	b = append(b, v.Outcome...)
	for _, pair := range [...]struct{ name, value string }{{"instance", v.Instance}, {"reason", v.Reason}} {
		if pair.value != "" {
			b = append(append(append(append(b, ';'), pair.name...), '='), pair.value...)
		}
	}
	if v.Tried > 0 {
		b = strconv.AppendInt(append(b, ";tried="...), int64(v.Tried), 10)
	}
	for _, flag := range [...]struct {
		name string
		set  bool
	}{{"full", v.Full}, {"timeout", v.Timeout}, {"reused", v.RetrySame}, {"gateway", v.Gateway}} {
		if flag.set {
			b = append(append(append(b, ';'), flag.name...), "=1"...)
		}
	}
	return b
}

// ParseResult parses a response's x-gray-hop. It skips unknown parameters.
func ParseResult(text string) (v Result, ok bool) {
	v.Outcome, text, _ = strings.Cut(text, ";")
	for text != "" {
		var pair string
		pair, text, _ = strings.Cut(text, ";")
		name, value, _ := strings.Cut(pair, "=")
		switch name {
		case "instance":
			v.Instance = value
		case "reason":
			v.Reason = value
		case "tried":
			n, err := strconv.ParseUint(value, 10, 31)
			if err == nil {
				v.Tried = int(min(n, MaxTries))
			}
		case "full":
			v.Full = value == "1"
		case "timeout":
			v.Timeout = value == "1"
		case "reused":
			v.RetrySame = value == "1"
		case "gateway":
			v.Gateway = value == "1"
		}
	}
	return v, v.Outcome == Served || v.Outcome == NotProcessed || v.Outcome == Failed
}
