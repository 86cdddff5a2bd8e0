package jwt

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/grayfed/grayfed/edge/filter"
)

const (
	// maxResponseBytes limits a key set or a discovery document.
	maxResponseBytes = 512 << 10
	maxRedirects     = 3
	// maxSavedAge is how long after its last fetch a saved key set is still used.
	maxSavedAge = 7 * 24 * time.Hour
)

// mayFollow reports whether the answer of one URL may send the edge to another. A server that is
// reached over TLS cannot send it to a plain port of its own machine.
func mayFollow(from, to string) bool {
	plain := func(u string) bool { return strings.HasPrefix(strings.ToLower(u), "http:") }
	return filter.IsSecureURL(to) && (plain(from) || !plain(to))
}

// fetch returns the text of the JWK set.
func (s *KeySet) fetch(ctx context.Context) ([]byte, error) {
	if s.options.URL != "" {
		return s.get(ctx, s.options.URL)
	}
	data, err := s.get(ctx, strings.TrimSuffix(s.options.Issuer, "/")+"/.well-known/openid-configuration")
	if err != nil {
		return nil, err
	}
	var provider struct {
		Issuer string `json:"issuer"`
		Keys   string `json:"jwks_uri"`
	}
	switch err := json.Unmarshal(data, &provider); {
	case err != nil:
		return nil, fmt.Errorf("read the discovery document: %w", err)
	case provider.Issuer != s.options.Issuer: // OpenID Connect Discovery 1.0, section 4.3
		return nil, fmt.Errorf("the discovery document is that of the issuer %.200q", provider.Issuer)
	case !mayFollow(s.options.Issuer, provider.Keys):
		return nil, fmt.Errorf("the discovery document has the jwks_uri %.200q, and one with TLS is needed", provider.Keys)
	}
	return s.get(ctx, provider.Keys)
}

func (s *KeySet) get(ctx context.Context, address string) ([]byte, error) {
	if !filter.IsSecureURL(address) {
		return nil, fmt.Errorf("get %s: TLS is needed off loopback", address)
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return nil, err
	}
	request.Header.Set("Accept", "application/jwk-set+json, application/json")
	client := *s.options.Client
	client.CheckRedirect = func(next *http.Request, via []*http.Request) error {
		if len(via) > maxRedirects || !mayFollow(via[len(via)-1].URL.String(), next.URL.String()) {
			return errors.New("too many redirects, or one to a URL without TLS")
		}
		return nil
	}
	response, err := client.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("get %s: status %d", address, response.StatusCode)
	}
	data, err := io.ReadAll(io.LimitReader(response.Body, maxResponseBytes+1))
	if err != nil {
		return nil, fmt.Errorf("get %s: %w", address, err)
	}
	if len(data) > maxResponseBytes {
		return nil, fmt.Errorf("get %s: the response has more than %d bytes", address, maxResponseBytes)
	}
	return data, nil
}

// load returns the saved key set, or nil.
func (s *KeySet) load() []byte {
	if info, err := os.Stat(s.options.File); err != nil || time.Since(info.ModTime()) > maxSavedAge {
		return nil
	}
	data, err := os.ReadFile(s.options.File)
	if err != nil {
		return nil
	}
	return data
}

// save writes the key set to its file, and removes the files that have become too old to be used.
// It does not sync: a file that a crash has damaged is not a key set, and is ignored.
func (s *KeySet) save(data []byte) error {
	if s.options.File == "" {
		return nil
	}
	folder := filepath.Dir(s.options.File)
	if err := os.MkdirAll(folder, 0o750); err != nil {
		return err
	}
	entries, _ := os.ReadDir(folder) // the next save tries again
	for _, entry := range entries {
		if info, err := entry.Info(); err == nil && time.Since(info.ModTime()) > maxSavedAge {
			_ = os.Remove(filepath.Join(folder, entry.Name()))
		}
	}
	file, err := os.CreateTemp(folder, "new-")
	if err != nil {
		return err
	}
	defer os.Remove(file.Name())
	_, err = file.Write(data)
	if err := errors.Join(err, file.Close()); err != nil {
		return err
	}
	return os.Rename(file.Name(), s.options.File)
}
