package edge

import (
	"bytes"
	"encoding/binary"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync"
	"testing"
)

// watchProxy passes gRPC calls on to etcd, and can withhold events from watches. Progress
// notifications always pass, so the watch looks healthy to its client.
type watchProxy struct {
	url string

	mu      sync.Mutex
	streams int    // mu; opened so far
	stalled int    // mu; this many of the first streams deliver no events
	losing  string // mu; the next response that contains this text is dropped
}

func newWatchProxy(t testing.TB, etcd string) *watchProxy {
	t.Helper()
	target, err := url.Parse(etcd)
	if err != nil {
		t.Fatal(err)
	}
	var h2c http.Protocols
	h2c.SetUnencryptedHTTP2(true)
	transport := &http.Transport{Protocols: &h2c}
	p := &watchProxy{}
	server := httptest.NewUnstartedServer(&httputil.ReverseProxy{
		Rewrite:   func(r *httputil.ProxyRequest) { r.SetURL(target) },
		Transport: transport, FlushInterval: -1, ErrorLog: log.New(io.Discard, "", 0),
		ModifyResponse: func(r *http.Response) error {
			if strings.HasSuffix(r.Request.URL.Path, "/Watch") {
				p.mu.Lock()
				defer p.mu.Unlock()
				r.Body = &watchStream{ReadCloser: r.Body, proxy: p, number: p.streams}
				p.streams++
			}
			return nil
		},
	})
	server.Config.Protocols = &h2c
	server.Start()
	t.Cleanup(func() {
		server.CloseClientConnections()
		server.Close()
		transport.CloseIdleConnections()
	})
	p.url = server.URL
	return p
}

// stall withholds all further events from the watches that are open now.
func (p *watchProxy) stall() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stalled = p.streams
}

// lose drops the next watch response that contains a text, such as a part of a key.
func (p *watchProxy) lose(text string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.losing = text
}

// hasLost reports whether the response that lose named was dropped.
func (p *watchProxy) hasLost() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.losing == ""
}

func (p *watchProxy) drops(stream int, message []byte) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.losing != "" && bytes.Contains(message, []byte(p.losing)) {
		p.losing = ""
		return true
	}
	return stream < p.stalled && bytes.Contains(message, []byte("/v1/")) // only events have keys
}

// watchStream is the body of a watch, without the dropped responses.
type watchStream struct {
	io.ReadCloser
	proxy  *watchProxy
	number int
	passed bytes.Buffer
}

func (s *watchStream) Read(to []byte) (int, error) {
	for s.passed.Len() == 0 {
		var prefix [5]byte // of a gRPC message: a flag and the length
		if _, err := io.ReadFull(s.ReadCloser, prefix[:]); err != nil {
			return 0, err
		}
		message := make([]byte, binary.BigEndian.Uint32(prefix[1:]))
		if _, err := io.ReadFull(s.ReadCloser, message); err != nil {
			return 0, err
		}
		if !s.proxy.drops(s.number, message) {
			s.passed.Write(append(prefix[:], message...))
		}
	}
	return s.passed.Read(to)
}
