package jwt

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/filter/auth"
	"github.com/grayfed/grayfed/federation/wait"
)

const (
	// fetchTimeout limits one fetch of a key set, with its discovery.
	fetchTimeout = 10 * time.Second
	// fetchWait is how long a request waits for a fetch.
	fetchWait = 2 * time.Second
	// lookUpInterval is the least time between two fetches that tokens cause.
	lookUpInterval = 10 * time.Second
	// A fetch that has failed is repeated after a delay that doubles from firstRetry to lastRetry.
	firstRetry, lastRetry = time.Second, 30 * time.Second
)

// KeySetOptions say where a key set comes from.
type KeySetOptions struct {
	// URL is that of the JWK set. If it is empty, OpenID discovery finds it from Issuer.
	URL, Issuer string
	Client      *http.Client
	// Refresh is the longest time between two fetches. Defaults to 5 minutes.
	Refresh time.Duration
	// File, if it is set, keeps the last good set across restarts. Its folder must hold nothing
	// but such files.
	File string
	Log  *slog.Logger
	// Fetched, if it is set, is called with the result of each fetch.
	Fetched func(error)
}

// KeySet is an issuer's public keys. It keeps the last good ones while the issuer is down or
// sends no usable key.
type KeySet struct {
	options KeySetOptions
	current atomic.Pointer[[]*key] // nil until the first good set
	wake    chan struct{}          // nil for the keys of a file
	last    []byte                 // the text of the current set; only Run uses it

	mu         sync.Mutex
	fetched    chan struct{} // closed after the fetch that is due or in progress; otherwise nil
	lastLookUp time.Time
}

// NewKeySet returns a key set that is empty until [KeySet.Run] has fetched it.
func NewKeySet(options KeySetOptions) *KeySet {
	options.Refresh = cmp.Or(options.Refresh, 5*time.Minute)
	options.Log = cmp.Or(options.Log, slog.New(slog.DiscardHandler)).With("source", cmp.Or(options.URL, options.Issuer))
	return &KeySet{options: options, wake: make(chan struct{}, 1), fetched: make(chan struct{})}
}

// SharedKeySet returns the workspace's key set at url, or else at the URL that the issuer announces. The set
// outlives configuration changes and restarts. Its user is a [filter.Sharer] that returns it, and the
// host runs it. A refresh of 0 is the default. The error is a [federation.FieldErrors] for "ca".
func SharedKeySet(env auth.Env, url, issuer string, ca filter.Secret, refresh time.Duration) (*KeySet, error) {
	if url != "" {
		issuer = ""
	}
	source := fmt.Sprintf("%x", sha256.Sum256(fmt.Appendf(nil, "%q %q %q %q", env.Workspace, url, issuer, ca.Value)))
	return filter.Share(env.Host, source+refresh.String(), func() (*KeySet, error) {
		client, err := env.HTTPClient(ca)
		if err != nil {
			return nil, err
		}
		options := KeySetOptions{URL: url, Issuer: issuer, Client: client, Refresh: refresh, Log: env.Log}
		if env.DataDir != "" {
			options.File = filepath.Join(env.DataDir, "jwks", source+".json")
		}
		options.Fetched = metricsOf(env.Host).fetched(cmp.Or(url, issuer))
		return NewKeySet(options), nil
	})
}

// fixedKeys returns a key set that never changes.
func fixedKeys(keys []*key) *KeySet {
	s := new(KeySet)
	s.current.Store(&keys)
	return s
}

// Run keeps the set up to date until ctx ends. It implements [filter.Task].
func (s *KeySet) Run(ctx context.Context) {
	defer s.options.Client.CloseIdleConnections()
	// The saved set may have keys that were withdrawn since, so the issuer is asked first. That
	// fetch is short, so that the requests which wait for it can still use the saved set.
	saved, timeout := s.load(), fetchTimeout
	if saved != nil {
		timeout = fetchWait / 2
	}
	retry := wait.Backoff{First: firstRetry, Max: lastRetry}
	for ; ; saved, timeout = nil, fetchTimeout {
		s.beginFetch()
		err := s.refresh(ctx, timeout)
		if err != nil && saved != nil && s.install(saved) == nil {
			s.options.Log.Warn("using the JWT key set that was saved before the restart")
		}
		s.endFetch()
		if ctx.Err() != nil {
			return
		}
		if s.options.Fetched != nil {
			s.options.Fetched(err)
		}
		delay := wait.Jitter(s.options.Refresh)
		switch {
		case err == nil:
			retry.Reset()
		case s.current.Load() == nil:
			s.options.Log.Warn("cannot fetch the JWT key set, refusing its tokens", "error", err)
		default:
			s.options.Log.Warn("cannot fetch the JWT key set, keeping the previous one", "error", err)
		}
		if err != nil {
			delay = min(delay, retry.Next())
		}
		select {
		case <-ctx.Done():
			return
		case <-s.wake:
		case <-time.After(delay):
		}
	}
}

func (s *KeySet) beginFetch() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.fetched == nil {
		s.fetched = make(chan struct{})
	}
}

func (s *KeySet) endFetch() {
	s.mu.Lock()
	defer s.mu.Unlock()
	close(s.fetched)
	s.fetched = nil
}

// lookUp is called when a token's key is not in the set seen. It returns a channel that is closed
// when the set may have the key, or nil if it is too early to ask the issuer again. All callers
// share one fetch.
func (s *KeySet) lookUp(seen *[]*key) <-chan struct{} {
	if s.wake == nil {
		return nil
	}
	s.mu.Lock()
	fetched, start := s.fetched, false
	switch {
	case s.current.Load() != seen: // a fetch has just ended
		fetched = make(chan struct{})
		close(fetched)
	case fetched == nil && time.Since(s.lastLookUp) >= lookUpInterval:
		fetched, start = make(chan struct{}), true
		s.fetched, s.lastLookUp = fetched, time.Now()
	}
	s.mu.Unlock()
	if start {
		wait.Wake(s.wake)
	}
	return fetched
}

func (s *KeySet) refresh(ctx context.Context, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	data, err := s.fetch(ctx)
	if err != nil {
		return err
	}
	if err := s.install(data); err != nil {
		return err
	}
	if err := s.save(data); err != nil {
		s.options.Log.Warn("cannot save the JWT key set, so a restart needs the issuer", "error", err)
	}
	return nil
}

// install makes a JWK set the current one, unless it has no usable key.
func (s *KeySet) install(data []byte) error {
	if s.last != nil && slices.Equal(data, s.last) {
		return nil
	}
	keys, skipped, err := parseJWKS(data, false)
	if err != nil {
		return err
	}
	if len(keys) == 0 {
		return errors.Join(append([]error{errors.New("the key set has no usable key")}, skipped[:min(1, len(skipped))]...)...)
	}
	if len(skipped) > 0 {
		s.options.Log.Warn("ignoring keys of the JWT key set", "count", len(skipped), "first", skipped[0])
	}
	var previous []*key
	if p := s.current.Load(); p != nil {
		previous = *p
	}
	for i, k := range keys {
		if same := slices.IndexFunc(previous, k.equal); same >= 0 {
			keys[i] = previous[same] // its tokens stay in the caches
		}
	}
	s.current.Store(&keys)
	s.last = data
	for _, k := range previous {
		if !slices.Contains(keys, k) {
			k.withdrawn.Store(true)
		}
	}
	return nil
}
