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

// transport adds three things to memberlist's transport. It screens all input. It limits the
// number of incoming connections. It closes them at shutdown, so that their goroutines end
// with Run.
type transport struct {
	*memberlist.NetTransport
	screen  screen
	onTLS   func(net.Conn) bool // see Options.OnTLS; set before memberlist reads
	packets chan *memberlist.Packet
	streams chan net.Conn
	limit   int
	stats   *Stats
	done    chan struct{}
	wg      sync.WaitGroup

	mu   sync.Mutex
	open map[*screenedConn]struct{} // mu; nil once closed
}

var _ memberlist.NodeAwareTransport = (*transport)(nil)

// listen opens the sockets. It starts goroutines, so it is called by Run.
func listen(bind netip.AddrPort, keys *memberlist.Keyring, limit int, logger *log.Logger, c *Stats) (*transport, error) {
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
		open:         make(map[*screenedConn]struct{}),
	}
	t.wg.Go(t.accept)
	t.wg.Go(t.receive)
	return t, nil
}

// receive forwards the packets that the screen admits.
func (t *transport) receive() {
	for {
		select {
		case packet := <-t.NetTransport.PacketCh():
			if !t.screen.admits(packet.Buf, packet.Timestamp) {
				t.stats.Implausible.Add(1)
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

// accept forwards incoming connections, up to the limit.
func (t *transport) accept() {
	for {
		select {
		case conn := <-t.NetTransport.StreamCh():
			tracked := t.track(conn)
			if tracked == nil {
				t.stats.StreamsFull.Add(1)
				_ = conn.Close() // nothing was read or written
				continue
			}
			select {
			case t.streams <- tracked:
			case <-t.done:
				_ = tracked.Close()
			}
		case <-t.done:
			return
		}
	}
}

func (t *transport) track(conn net.Conn) *screenedConn {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.open == nil || len(t.open) >= t.limit {
		return nil
	}
	tracked := &screenedConn{Conn: conn, transport: t, incoming: true}
	t.open[tracked] = struct{}{}
	return tracked
}

// PacketCh returns the screened packets.
func (t *transport) PacketCh() <-chan *memberlist.Packet { return t.packets }

// StreamCh returns the incoming connections.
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
	// The inner listeners hand over what they have accepted before they end, so accept must
	// still be running.
	err := t.NetTransport.Shutdown()
	t.mu.Lock()
	if t.open == nil {
		t.mu.Unlock()
		return err
	}
	open := t.open
	t.open = nil
	t.mu.Unlock()
	close(t.done)
	t.wg.Wait()
	for conn := range open {
		_ = conn.Conn.Close() // memberlist logs the interrupted exchange
	}
	return err
}

// sharedTransport stays open when its memberlist shuts down, so that the next one can use it.
type sharedTransport struct{ memberlist.NodeAwareTransport }

// Shutdown does nothing.
func (sharedTransport) Shutdown() error { return nil }

var errImplausible = errors.New("implausible message: it is forged, or this machine's clock is behind")

// screenedConn lets memberlist read what the screen admits.
type screenedConn struct {
	net.Conn
	transport *transport
	incoming  bool
	admitted  io.Reader // nil before the first read
	given     bool      // to Options.OnTLS
}

// tlsHandshake is the first byte of a TLS connection, and of no message of memberlist.
const tlsHandshake = 22

// rewoundConn reads again what was read from its connection.
type rewoundConn struct {
	net.Conn
	from io.Reader
}

func (c rewoundConn) Read(b []byte) (int, error) { return c.from.Read(b) }

// Read screens the whole message before it returns the first byte.
func (c *screenedConn) Read(b []byte) (int, error) {
	if c.admitted == nil {
		first := make([]byte, 1)
		if _, err := io.ReadFull(c.Conn, first); err != nil {
			return 0, err
		}
		conn := rewoundConn{c.Conn, io.MultiReader(bytes.NewReader(first), c.Conn)}
		if first[0] == tlsHandshake && c.incoming && c.transport.onTLS != nil {
			c.admitted, c.given = new(bytes.Reader), c.transport.onTLS(conn)
			return 0, io.EOF
		}
		var read bytes.Buffer
		stream := io.LimitReader(conn, maxStream)
		if !c.transport.screen.admitsStream(io.TeeReader(stream, &read), time.Now()) {
			c.transport.stats.Implausible.Add(1)
			return 0, errImplausible
		}
		c.admitted = io.MultiReader(&read, stream)
	}
	return c.admitted.Read(b)
}

// Close closes the connection and, for an incoming one, frees its slot.
func (c *screenedConn) Close() error {
	c.transport.mu.Lock()
	delete(c.transport.open, c)
	c.transport.mu.Unlock()
	if c.given {
		return nil
	}
	return c.Conn.Close()
}
