package http2

import (
	"errors"
	"io"
	"net/http"
	"testing"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

// TestClientReadsInSmallSteps: Go's client takes up to 4 MiB of a response before it
// is read. It then sends two WINDOW_UPDATE for each 4 KiB that are read, as
// compress/gzip does. Other requests on the connection continue.
func TestClientReadsInSmallSteps(t *testing.T) {
	const size = 3 << 20
	arrived, release, sent := make(chan struct{}), make(chan struct{}), make(chan struct{}, 10)
	r := newRig(t, codec.ServerOptions{Handler: handler{serve: func(x *exchange.Exchange) {
		switch x.Request.Path {
		case "/":
			answer(x, 200, string(make([]byte, size)))
		case "/other":
			close(arrived)
			<-release
			fallthrough
		default:
			answer(x, 200, "other")
		}
	}, done: func(*exchange.Exchange, error) { sent <- struct{}{} }}})
	transport := &http.Transport{Protocols: new(http.Protocols)}
	transport.Protocols.SetUnencryptedHTTP2(true)
	defer transport.CloseIdleConnections()
	client := &http.Client{Transport: transport}
	response, err := client.Get("http://" + r.address)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = response.Body.Close() }()
	get := func(path string) error {
		response, err := client.Get("http://" + r.address + path)
		if err == nil {
			_ = response.Body.Close()
		}
		return err
	}
	other := make(chan error, 1)
	go func() { other <- get("/other") }()
	<-arrived
	<-sent // the client has all of the response, and has not read it
	n := 0
	for piece := make([]byte, 4<<10); err == nil; {
		var got int
		got, err = response.Body.Read(piece)
		n += got
	}
	if n != size || !errors.Is(err, io.EOF) {
		t.Errorf("got %d of %d bytes: %v", n, size, err)
	}
	for _, err := range []error{get("/next"), func() error { close(release); return <-other }()} {
		if err != nil {
			t.Errorf("another request: %v; %v", err, r.server.Stats().Rejected)
		}
	}
}
