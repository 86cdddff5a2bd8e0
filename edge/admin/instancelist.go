package admin

import (
	"encoding/json"
	"io"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/federation"
)

// listMemory is the number of bytes that a list is charged until it is read, so more than 3,000
// clients can read lists at once. A list holds 200 KB more if the service has 20,000 instances and
// changes between the requests.
const listMemory = 20 << 10

// instanceList is the response with the instances of a service. It is encoded while the client
// reads it: the list can have 10 MB, and tens of thousands of clients may read slowly.
type instanceList struct {
	server *Server
	piece  []byte                 // sent next; at first the response up to its first instance
	rest   []*federation.Endpoint // not encoded yet
	ended  bool
}

var _ exchange.Body = (*instanceList)(nil)

// Next implements [exchange.Body].
func (l *instanceList) Next() ([]byte, error) {
	if l.ended {
		return nil, io.EOF
	}
	piece := l.piece
	for len(piece) < 16<<10 && len(l.rest) > 0 {
		instance, err := json.Marshal(l.server.wireEndpoint(l.rest[0]))
		if err != nil { // plain structs and text always encode
			return nil, err
		}
		piece = append(piece, instance...)
		if l.rest = l.rest[1:]; len(l.rest) > 0 {
			piece = append(piece, ',')
		}
	}
	if len(l.rest) == 0 {
		piece, l.ended = append(piece, "]}\n"...), true
	}
	l.piece = piece[:0]
	return piece, nil
}

// Buffered implements [exchange.Body].
func (l *instanceList) Buffered() ([]byte, bool) { return nil, false }

// Trailer implements [exchange.Body]; there is none.
func (l *instanceList) Trailer() *exchange.Fields { return nil }

// Close implements [exchange.Body].
func (l *instanceList) Close() error { return nil }
