package admin

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"syscall"

	"github.com/grayfed/grayfed/edge/http1"
	"github.com/grayfed/grayfed/edge/listen"
)

// defaultMaxConnections returns the limit of a listener's connections: more than twice the instances
// that an edge is built for, but not more than a third of the file descriptors. The others are for
// the ports of clients.
func defaultMaxConnections() int {
	const limit = 50_000
	var files syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files) != nil {
		return limit
	}
	return int(min(limit, files.Cur/3))
}

// listener serves a handler on one address. An idle connection costs it a few kilobytes,
// because each instance keeps one open.
type listener struct {
	*listen.Listener
	codec  *http1.Server
	places *listen.Slots
}

// open binds an address; nothing is accepted until run. config is nil for cleartext.
func (s *Server) open(ctx context.Context, name, address string, config *tls.Config, serve func(*recorder, *http.Request)) (*listener, error) {
	l := &listener{places: listen.NewSlots(s.maxConnections, config != nil)}
	var err error
	l.codec, err = http1.NewServer(http1.Options{
		Handler:      handler{serve: serve, places: l.places, unsent: new(unsent)},
		Engine:       s.engine,
		HeadTimeout:  s.timeouts.head,
		BodyTimeout:  s.timeouts.read,
		IdleTimeout:  s.timeouts.idle,
		WriteTimeout: s.timeouts.write,
		MaxHeadBytes: maxHead,
	})
	if err != nil {
		return nil, err
	}
	l.Listener, err = listen.Open(ctx, listen.Options{
		Name: name, Address: address, MaxConnections: 2 * s.maxConnections, Gate: l.places,
		HTTP1: l.codec, TLS: config, HeadTimeout: s.timeouts.head,
		Registerer: s.opts.Registerer, Log: s.log, OnPanic: s.opts.OnPanic,
	})
	return l, err
}

var errStopped = errors.New("the listener was closed")

// run serves until close. An error is one that accepting cannot recover from.
func (l *listener) run() error {
	err := l.Run()
	if err == nil {
		err = errStopped
	}
	return fmt.Errorf("serve the API at %s: %w", l.Address(), err)
}

// refused counts connections that were closed at a limit.
func (l *listener) refused() uint64 { return l.Stats().Rejected + l.places.Evictions() }
