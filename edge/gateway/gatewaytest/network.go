package gatewaytest

import (
	"context"
	"net"
	"sync"
	"syscall"
	"testing"
)

// Network is an in-process network for testing/synctest, whose clock stops while a goroutine
// waits for a socket. nil is the real network.
type Network struct {
	mu        sync.Mutex
	listeners map[string]*wireListener // mu; by address
}

// Listen returns a listener on a free port.
func (w *Network) Listen(t testing.TB) net.Listener {
	t.Helper()
	if w == nil {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		return listener
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	l := &wireListener{port: 1 + len(w.listeners), conns: make(chan net.Conn), closed: make(chan struct{})}
	if w.listeners == nil {
		w.listeners = make(map[string]*wireListener)
	}
	w.listeners[l.Addr().String()] = l
	return l
}

// Dial opens a connection.
func (w *Network) Dial(ctx context.Context, network, address string) (net.Conn, error) {
	if w == nil {
		return new(net.Dialer).DialContext(ctx, network, address)
	}
	w.mu.Lock()
	l := w.listeners[address]
	w.mu.Unlock()
	if l == nil {
		return nil, syscall.ECONNREFUSED
	}
	near, far := net.Pipe()
	select {
	case l.conns <- wire{far}:
		return wire{near}, nil
	case <-l.closed:
		return nil, syscall.ECONNREFUSED
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

type wireListener struct {
	port   int
	conns  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

func (l *wireListener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.conns:
		return conn, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *wireListener) Close() error   { l.once.Do(func() { close(l.closed) }); return nil }
func (l *wireListener) Addr() net.Addr { return &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1), Port: l.port} }

// wire is one side of a connection. It has no buffer.
type wire struct{ net.Conn }

func (wire) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(192, 0, 2, 2), Port: 1} }
