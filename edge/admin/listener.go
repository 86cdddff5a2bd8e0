package admin

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"syscall"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/http1"
	"github.com/grayfed/grayfed/edge/listen"
)

// defaultMaxConnections returns a listener's connection limit: more than twice the instances that
// an edge is built for, but at most a third of the file descriptors. The rest is for the data
// listeners.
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
	codec   *http1.Server
	slots   *listen.Slots
	unsent  budget[uint64] // by connection
	respond func(*request)
}

// open binds an address; nothing is accepted until run. config is nil for cleartext.
func (s *Server) open(ctx context.Context, name, address string, config *tls.Config, serve handlerFunc) (*listener, error) {
	l := &listener{slots: listen.NewSlots(s.maxConnections, config != nil), unsent: budget[uint64]{limit: maxUnsent}}
	l.respond = func(r *request) { s.respond(r, serve) }
	var err error
	l.codec, err = http1.NewServer(codec.ServerOptions{
		Handler:      l,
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
		Name: name, Address: address, MaxConnections: 2 * s.maxConnections, Gate: l.slots,
		HTTP1: l.codec, TLS: config, HeadTimeout: s.timeouts.head,
		Registerer: s.opts.Registerer, Log: s.opts.Log, OnPanic: s.opts.OnPanic,
	})
	return l, err
}

// run accepts connections until that fails permanently or the listener is closed.
func (l *listener) run() error {
	err := cmp.Or(l.Run(), errors.New("the listener was closed"))
	return fmt.Errorf("serve the API at %s: %w", l.Address(), err)
}

// rejected returns the number of connections that were closed at a limit.
func (l *listener) rejected() uint64 { return l.Stats().Rejected + l.slots.Evictions() }
