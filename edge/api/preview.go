package api

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"time"

	"github.com/grayfed/grayfed/federation"
)

// Preview is a program on somebody's machine that serves one service for those who have its link.
type Preview struct {
	Name     string              `json:"name"` // the release that its signed tag names
	Service  string              `json:"service"`
	Protocol federation.Protocol `json:"protocol"`
	// Owner is what the command says about its user. Client is the caller's address and token.
	Owner   string    `json:"owner"`
	Client  string    `json:"client"`
	Edge    string    `json:"edge"` // holds the tunnel
	Started time.Time `json:"started"`
	Expires time.Time `json:"expires"`
}

// PreviewRequest is the path and the query of GET /v1/services/{service}/preview.
type PreviewRequest struct {
	Service  string
	Protocol federation.Protocol // HTTP1, the default, or H2C
	Owner    string
	For      time.Duration // 0 leaves it to the edge
}

// PreviewLink is the first message in the tunnel of a preview. Only its owner gets it.
type PreviewLink struct {
	Preview
	Tag   string `json:"tag"`   // for the header x-release-tag
	Link  string `json:"link"`  // for a browser
	Token string `json:"token"` // the tag as a link has it, to link to other pages
}

// WebSocketDialer performs a WebSocket handshake. If the server refuses, it returns the response too.
type WebSocketDialer func(ctx context.Context, client *http.Client, url string, header http.Header) (*http.Response, error)

// OpenPreview has dial open the tunnel of a preview, with this client's proxy, CAs and token.
func (c *Client) OpenPreview(ctx context.Context, r PreviewRequest, dial WebSocketDialer) error {
	query := url.Values{"protocol": {string(r.Protocol)}, "owner": {r.Owner}}
	if r.For != 0 {
		query.Set("for", r.For.String())
	}
	limited, cancel := context.WithTimeout(ctx, c.opts.Timeout)
	defer cancel()
	request, err := c.request(limited, http.MethodGet, "/v1/services/"+url.PathEscape(r.Service)+"/preview?"+query.Encode(), nil)
	if err != nil {
		return err
	}
	switch response, err := dial(limited, c.http, request.URL.String(), request.Header); { //nolint:bodyclose // dial has closed it
	case err == nil:
		return nil
	case response == nil || response.StatusCode == http.StatusSwitchingProtocols:
		return c.failed(ctx, request, err)
	default:
		data, _ := io.ReadAll(response.Body) // it is in memory
		return fmt.Errorf("open a preview at %s: %w", c.opts.URL, readProblem(response, data))
	}
}
