package gossip

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
)

// transport is memberlist's own, with three things added: the connections of
// others are bounded in number, all connections end with it, so that no
// goroutine outlives Run by more than its last step, and what others send is screened.
type transport struct {
	*memberlist.NetTransport
	screen  screen
	packets chan *memberlist.Packet
	streams chan net.Conn
	limit   int
	stats   *counters
	done    chan struct{}
	wg      sync.WaitGroup

	mu     sync.Mutex
	open   map[*trackedConn]struct{} // mu; nil once closed
	closed bool                      // mu
}

var _ memberlist.NodeAwareTransport = (*transport)(nil)

// listen opens the sockets. It starts goroutines, so it is called by Run.
func listen(bind netip.AddrPort, keys *memberlist.Keyring, limit int, logger *log.Logger, c *counters) (*transport, error) {
	var inner *memberlist.NetTransport
	var err error
	// With port 0 the port that TCP got may be taken on UDP: try another.
	for range 10 {
		inner, err = memberlist.NewNetTransport(&memberlist.NetTransportConfig{
			BindAddrs: []string{bind.Addr().String()},
			BindPort:  int(bind.Port()),
			Logger:    logger,
		})
		if err == nil || bind.Port() != 0 {
			break
		}
	}
	if err != nil {
		return nil, fmt.Errorf("listen for gossip on %s: %w", bind, err)
	}
	t := &transport{
		NetTransport: inner,
		screen:       screen{keys: keys},
		packets:      make(chan *memberlist.Packet),
		streams:      make(chan net.Conn),
		limit:        limit,
		stats:        c,
		done:         make(chan struct{}),
		open:         make(map[*trackedConn]struct{}),
	}
	t.wg.Go(t.accept)
	t.wg.Go(t.receive)
	return t, nil
}

// receive passes packets on that the screen admits.
func (t *transport) receive() {
	for {
		select {
		case packet := <-t.NetTransport.PacketCh():
			if !t.screen.admits(packet.Buf, packet.Timestamp) {
				t.stats.implausible.Add(1)
				continue
			}
			select {
			case t.packets <- packet:
			case <-t.done:
			}
		case <-t.done:
			return
		}
	}
}

// accept passes streams on while there is room.
func (t *transport) accept() {
	for {
		select {
		case conn := <-t.NetTransport.StreamCh():
			tracked := t.track(conn)
			if tracked == nil {
				t.stats.streamsFull.Add(1)
				_ = conn.Close() // nothing was read or written
				continue
			}
			select {
			case t.streams <- &screenedConn{Conn: tracked, transport: t}:
			case <-t.done:
				_ = tracked.Close()
			}
		case <-t.done:
			return
		}
	}
}

func (t *transport) track(conn net.Conn) *trackedConn {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed || len(t.open) >= t.limit {
		return nil
	}
	tracked := &trackedConn{Conn: conn, transport: t}
	t.open[tracked] = struct{}{}
	return tracked
}

// PacketCh is where memberlist gets the packets of others.
func (t *transport) PacketCh() <-chan *memberlist.Packet { return t.packets }

// StreamCh is where memberlist gets the connections of others.
func (t *transport) StreamCh() <-chan net.Conn { return t.streams }

// DialAddressTimeout opens a connection to another edge.
func (t *transport) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	conn, err := t.NetTransport.DialAddressTimeout(a, timeout)
	if err != nil {
		return nil, err
	}
	return &screenedConn{Conn: conn, transport: t}, nil
}

// Shutdown closes the sockets and every accepted connection.
func (t *transport) Shutdown() error {
	// The inner listeners hand over what they accepted before they end, so
	// accept must still be there to take it.
	err := t.NetTransport.Shutdown()
	t.mu.Lock()
	if t.closed {
		t.mu.Unlock()
		return err
	}
	t.closed = true
	open := t.open
	t.open = nil
	t.mu.Unlock()
	close(t.done)
	t.wg.Wait()
	for conn := range open {
		_ = conn.Conn.Close() // memberlist reports what it was doing with it
	}
	return err
}

// sharedTransport stays open when the memberlist ends that it was lent to.
type sharedTransport struct{ memberlist.NodeAwareTransport }

// Shutdown does nothing.
func (sharedTransport) Shutdown() error { return nil }

// trackedConn tells its transport when it is closed.
type trackedConn struct {
	net.Conn
	transport *transport
}

// Close closes the connection.
func (c *trackedConn) Close() error {
	c.transport.mu.Lock()
	delete(c.transport.open, c)
	c.transport.mu.Unlock()
	return c.Conn.Close()
}

var errImplausible = errors.New("no edge sends this: it is forged, or the clock of this machine is slow")

// screenedConn lets memberlist read what the screen admits.
type screenedConn struct {
	net.Conn
	transport *transport
	admitted  io.Reader // nil before the first read
}

// Read reads what the other edge sent.
func (c *screenedConn) Read(b []byte) (int, error) {
	if c.admitted == nil {
		var read bytes.Buffer
		stream := io.LimitReader(c.Conn, maxStream)
		if !c.transport.screen.admitsStream(io.TeeReader(stream, &read), time.Now()) {
			c.transport.stats.implausible.Add(1)
			return 0, errImplausible
		}
		c.admitted = io.MultiReader(&read, stream)
	}
	return c.admitted.Read(b)
}
