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
	"github.com/grayfed/grayfed/federation"
)

const (
	// maxResponseBytes limits a key set or a discovery document.
	maxResponseBytes = 512 << 10
	maxRedirects     = 3
	// maxSavedAge is how long after its last fetch a saved key set is still used.
	maxSavedAge = 7 * 24 * time.Hour
)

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
	case !filter.MayFollow(s.options.Issuer, provider.Keys):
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
		if len(via) > maxRedirects || !filter.MayFollow(via[len(via)-1].URL.String(), next.URL.String()) {
			return errors.New("too many redirects, or one to a URL without TLS")
		}
		return nil
	}
	status, data, err := filter.Fetch(&client, request, maxResponseBytes)
	if err == nil && status != http.StatusOK {
		return nil, fmt.Errorf("get %s: status %d", address, status)
	}
	return data, err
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
	return federation.ReplaceFile(s.options.File, func(w io.Writer) error {
		_, err := w.Write(data)
		return err
	})
}
