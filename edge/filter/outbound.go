package filter

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"syscall"
	"time"

	"github.com/grayfed/grayfed/federation"
)

// Secret is a setting that names a file in secrets.folder, or a secret in etcd. When its value
// changes, the filter is compiled again.
type Secret struct {
	Name string
	// Value is the content as it is, with its last line feed. No error may quote it.
	Value string `json:"-"`
	// Loaded is false while documents are only validated, and if the key is absent.
	Loaded bool `json:"-"`
}

// String returns the name, so that no log shows the value.
func (s Secret) String() string { return s.Name }

// Dial connects to a server that a document names. It refuses the addresses that no upstream may have.
func (h *Host) Dial(ctx context.Context, network, address string) (net.Conn, error) {
	dialer := net.Dialer{Timeout: 5 * time.Second, Control: func(_, address string, _ syscall.RawConn) error {
		if h.DenyAddress != nil {
			if reason := h.DenyAddress(address); reason != "" {
				return errors.New("the address is denied: " + reason)
			}
		}
		return nil
	}}
	return dialer.DialContext(ctx, network, address)
}

// TLSConfig returns the settings for a server whose certificate is signed by ca, or else by one of
// the system's CAs. The error is a [federation.FieldErrors] for the field "ca".
func TLSConfig(ca Secret) (*tls.Config, error) {
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if ca.Loaded {
		if config.RootCAs = x509.NewCertPool(); !config.RootCAs.AppendCertsFromPEM([]byte(ca.Value)) {
			return nil, federation.FieldErrors{{Field: "ca", Found: "no certificate in " + federation.Quote(ca.Name), Allowed: "certificates in PEM"}}
		}
	}
	return config, nil
}

// HTTPClient returns a client that uses Dial and [TLSConfig], and follows no redirect. Its requests
// need a context with a deadline. Its owner calls CloseIdleConnections at the end of [Task.Run].
func (h *Host) HTTPClient(ca Secret) (*http.Client, error) {
	config, err := TLSConfig(ca)
	if err != nil {
		return nil, err
	}
	return &http.Client{
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		Transport: &http.Transport{
			DialContext: h.Dial, TLSClientConfig: config, ForceAttemptHTTP2: true, TLSHandshakeTimeout: 10 * time.Second,
			MaxIdleConnsPerHost: 256, IdleConnTimeout: 30 * time.Second, MaxResponseHeaderBytes: 64 << 10,
			HTTP2: &http.HTTP2Config{SendPingTimeout: 10 * time.Second, PingTimeout: 5 * time.Second},
		},
	}, nil
}

// Fetch sends a request, and returns the status and the body of the response. A body of more than
// limit bytes is an error.
func Fetch(client *http.Client, request *http.Request, limit int) (status int, body []byte, _ error) {
	response, err := client.Do(request)
	if err != nil {
		return 0, nil, err
	}
	defer response.Body.Close()
	switch body, err = io.ReadAll(io.LimitReader(response.Body, int64(limit)+1)); {
	case err != nil:
		return 0, nil, fmt.Errorf("read the response of %s: %w", request.URL, err)
	case len(body) > limit:
		return 0, nil, fmt.Errorf("the response of %s, with the status %d, has more than %d bytes", request.URL, response.StatusCode, limit)
	}
	return response.StatusCode, body, nil
}

// SecureURLRule describes what [IsSecureURL] accepts.
const SecureURLRule = "an https URL, or an http URL on loopback"

// IsSecureURL reports whether nobody on the network can read or change what a URL returns.
func IsSecureURL(text string) bool {
	u, err := url.Parse(text)
	if err != nil || u.Hostname() == "" || u.User != nil || u.Fragment != "" {
		return false
	}
	addr, _ := netip.ParseAddr(u.Hostname())
	return u.Scheme == "https" || u.Scheme == "http" && (addr.IsLoopback() || u.Hostname() == "localhost")
}

// MayFollow reports whether the answer of one URL may send the edge to another. A server that is
// reached over TLS cannot send it to a plain port of the edge's own machine.
func MayFollow(from, to string) bool {
	plain := func(u string) bool { return strings.HasPrefix(strings.ToLower(u), "http:") }
	return IsSecureURL(to) && (plain(from) || !plain(to))
}
