package http2

import (
	"strconv"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

// interimMost is how many bytes of interim responses may wait for a client that
// reads slowly. More are dropped: no client depends on them, and HTTP/2 cannot
// make the endpoint wait.
const interimMost = 64 << 10

// interim is an interim response that was received.
type interim struct {
	status int
	header exchange.Fields
	size   int
}

// takeHead takes a response's header section. mu is held.
func (call *upstreamRequest) takeHead(b *block, end bool) codec.Reason {
	switch {
	case b.malformed != codec.ReasonNone:
		return b.malformed
	case b.tooMuch != codec.ReasonNone:
		return b.tooMuch
	case b.seen != sawStatus || len(b.status) != 3:
		return codec.ReasonPseudo
	}
	status, err := strconv.Atoi(b.status)
	if err != nil || status < 100 || status == 101 || status > 599 {
		return codec.ReasonPseudo
	}
	if status < 200 {
		switch {
		case end:
			return codec.ReasonTrailer
		case !call.interimBudget.Spend(b.size, call.l.eng.Now()):
			return codec.ReasonHeaderFlood
		case status == 100:
			call.continued = true
		case call.interimSize+b.size <= interimMost:
			call.interims = append(call.interims, interim{status, b.fields, b.size})
			call.interimSize += b.size
			b.fields = exchange.Fields{}
		}
		return codec.ReasonNone
	}
	call.status, call.announced = status, b.Length
	switch {
	case exchange.Bodyless(call.method, status):
		call.left = 0
	case end && b.Length > 0:
		return codec.ReasonContentLength
	case b.Trailer != "":
		// HTTP/1 sends trailers only behind a body whose length it does not
		// say.
		call.left, call.announced = b.Length, -1
	default:
		call.left = b.Length
	}
	call.header, b.fields = b.fields, call.header
	call.headed = true
	if end {
		call.left = -1
		call.endReceived()
	}
	return codec.ReasonNone
}

// takeTrailer takes the header section that ends a message. mu is held.
func (st *stream) takeTrailer(b *block, end bool) codec.Reason {
	switch {
	case !end || b.seen != 0 || b.malformed != codec.ReasonNone || b.tooMuch != codec.ReasonNone:
		return codec.ReasonTrailer
	case st.left > 0:
		return codec.ReasonContentLength
	}
	st.trailer, b.fields = b.fields, st.trailer
	st.endReceived()
	return codec.ReasonNone
}
