package http2

import (
	"strconv"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

// maxInterimBytes is how many bytes of interim responses may wait for a client that
// reads slowly. More are dropped: no client depends on them, and HTTP/2 cannot
// make the endpoint wait.
const maxInterimBytes = 64 << 10

// interim is an interim response that was received.
type interim struct {
	status int
	header exchange.Fields
	size   int
}

// parseHead validates and stores a response's header section. mu is held.
func (ur *upstreamRequest) parseHead(b *headerBlock, end bool) codec.Reason {
	switch {
	case b.malformed != codec.ReasonNone:
		return b.malformed
	case b.overLimit != codec.ReasonNone:
		return b.overLimit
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
		case !ur.interimBudget.Spend(b.size, ur.l.eng.Now()):
			return codec.ReasonHeaderFlood
		case status == 100:
			ur.continued = true
		case ur.interimSize+b.size <= maxInterimBytes:
			ur.interims = append(ur.interims, interim{status, b.fields, b.size})
			ur.interimSize += b.size
			b.fields = exchange.Fields{}
		}
		return codec.ReasonNone
	}
	ur.status, ur.announced = status, b.Length
	switch {
	case exchange.Bodyless(ur.method, status):
		ur.left = 0
	case end && b.Length > 0:
		return codec.ReasonContentLength
	case b.Trailer != "":
		// HTTP/1 can send trailers only without Content-Length.
		ur.left, ur.announced = b.Length, -1
	default:
		ur.left = b.Length
	}
	ur.header, b.fields = b.fields, ur.header
	ur.gotHeaders = true
	if end {
		ur.left = -1
		ur.endReceived()
	}
	return codec.ReasonNone
}

// parseTrailer validates and stores the header section that ends a message. mu is held.
func (st *stream) parseTrailer(b *headerBlock, end bool) codec.Reason {
	switch {
	case !end || b.seen != 0 || b.malformed != codec.ReasonNone || b.overLimit != codec.ReasonNone:
		return codec.ReasonTrailer
	case st.left > 0:
		return codec.ReasonContentLength
	}
	st.trailer, b.fields = b.fields, st.trailer
	st.endReceived()
	return codec.ReasonNone
}
