package admin

import (
	"bufio"
	"encoding/hex"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/federation"
)

// Previews holds the tunnels of grayfed preview. Its errors are an [*api.Problem] or [federation.FieldErrors].
type Previews interface {
	// Open upgrades the request. client describes the caller, and token identifies its token.
	Open(w http.ResponseWriter, r *http.Request, request api.PreviewRequest, client, token string) error
	List() []api.Preview
}

// tunnelIdle frees the connection of a tunnel that has ended, if the client never closes it.
const tunnelIdle = 30 * time.Second

func (s *Server) getPreview(r *request) (any, error) {
	query := r.URL.Query()
	request := api.PreviewRequest{Service: r.vars["service"], Protocol: federation.Protocol(query.Get("protocol")), Owner: query.Get("owner")}
	var err error
	if query.Has("for") {
		if request.For, err = time.ParseDuration(query.Get("for")); err != nil {
			return nil, federation.FieldErrors{{Field: "for", Found: federation.Quote(query.Get("for")), Allowed: "a duration such as 2h"}}
		}
	}
	if err = s.opts.Previews.Open(&r.response, r.Request, request, r.actor, hex.EncodeToString(r.token.hash[:8])); err != nil {
		r.response.body.Reset()
		clear(r.response.header)
	}
	return nil, err
}

// authorizePreview returns an error unless the token may preview the service in the path.
func (r *request) authorizePreview() error {
	if t := &r.token; t.write && t.services == nil || slices.Contains(t.previews, r.vars["service"]) {
		return nil
	}
	return forbidden(api.ProblemRole, "this needs a token with the role preview for this service, or with the role write for everything")
}

// authorizePreviewer returns an error unless the role preview allows the request. Like the role
// register, it sees little of the federation.
func (r *request) authorizePreviewer() error {
	if r.endpoint.health || r.endpoint.path == "/v1/releases" {
		return nil
	}
	return forbidden(api.ProblemRole, "this token is only for previews of "+strings.Join(r.token.previews, ", "))
}

// previewsFor returns the previews that a request may see.
func (s *Server) previewsFor(r *request) []api.Preview {
	list := slices.DeleteFunc(s.opts.Previews.List(), func(p api.Preview) bool {
		return r.token.previews != nil && !slices.Contains(r.token.previews, p.Service)
	})
	for i := range list {
		r.token.redact(&list[i].Client)
	}
	return list
}

// Hijack implements [http.Hijacker]. The connection carries bytes once the response has been sent.
func (w *response) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	ours, codec := net.Pipe()
	w.tunnel = pipeTunnel{codec}
	return ours, bufio.NewReadWriter(bufio.NewReader(ours), bufio.NewWriter(ours)), nil
}

type pipeTunnel struct{ net.Conn }

var _ exchange.Tunnel = pipeTunnel{}

// CloseWrite closes both directions, since a WebSocket has no use for one alone.
func (t pipeTunnel) CloseWrite() error { return t.Close() }
