package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"testing"
	"time"
)

const taggedGet = "GET /api/v1/users/1 HTTP/1.1\r\nHost: x\r\nX-Release-Tag: v2-beta\r\n\r\n"
const plainGet = "GET /api/v1/users/1 HTTP/1.1\r\nHost: x\r\n\r\n"

func TestRespondCountsWrongRelease(t *testing.T) {
	for _, c := range []struct {
		release, request string
		wrong            int64
	}{
		{stableRelease, plainGet, 0},
		{stableRelease, taggedGet, 1},
		{canaryRelease, taggedGet, 0},
		{canaryRelease, plainGet, 1},
		{canaryRelease, "GET /healthz HTTP/1.1\r\nHost: x\r\n\r\n", 0},
	} {
		r := origin{Release: c.release}
		if r.respond([]byte(c.request)); r.stats.WrongRelease != c.wrong {
			t.Errorf("%s got %q: %d wrong, want %d", c.release, c.request, r.stats.WrongRelease, c.wrong)
		}
	}
}

func TestOriginProcess(t *testing.T) {
	o := testBench(t, "").origins[1]
	conn, err := net.Dial("tcp4", o.address)
	must(t, err)
	defer conn.Close()
	must(t, conn.SetDeadline(time.Now().Add(time.Minute)))
	reader := bufio.NewReader(conn)
	// The second request arrives in two reads, and the third together with its end.
	for _, part := range []string{taggedGet + taggedGet[:20], taggedGet[20:] + plainGet, ""} {
		_, err := io.WriteString(conn, part)
		must(t, err)
		response, err := http.ReadResponse(reader, nil)
		must(t, err)
		body, err := io.ReadAll(response.Body)
		must(t, errors.Join(err, response.Body.Close()))
		if len(body) != bodySize || !json.Valid(body) || response.Header.Get("X-Origin") != canaryRelease {
			t.Fatalf("%d bytes, %v", len(body), response.Header)
		}
	}
	c := newClient(o.address)
	defer c.close()
	e, err := c.echo(t.Context(), "/", "")
	// The echo counts too, and so does the connection that waited for the listener.
	if want := (originStats{Requests: 4, Accepted: 3, WrongRelease: 1}); err != nil || e.Stats != want {
		t.Errorf("%+v, %v, want %+v", e.Stats, err, want)
	}
	if _, err := c.do(t.Context(), http.MethodPost, "/", ""); err == nil {
		t.Error("a request with a body was answered")
	}
}
