package lab

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/grayfed/grayfed/federation/guard"
)

const (
	tunDevice = "/dev/net/tun"
	// relayLink is the name of the relay's device in the router, relayTable the
	// routing table that leads there.
	relayLink  = "slow"
	relayTable = 77
	// relayQueue is the number of packets that a slow link holds (tc-netem's default limit).
	relayQueue = 1000
	maxPacket  = 64 << 10
)

// relay delays packets. It reads them from a TUN device of the router and writes them
// back when they are due. It works for TCP and UDP, separately per direction.
type relay struct {
	device io.ReadWriteCloser

	ending chan struct{}
	wg     sync.WaitGroup

	mu     sync.Mutex // guards the following, and the queues' delay, rate and free
	queues map[flow]*delayQueue
	closed bool
	err    error
}

type flow struct{ from, to netip.Addr }

// delayQueue holds the packets of one flow.
type delayQueue struct {
	queue   chan packet
	carried atomic.Int64
	dropped atomic.Int64 // the queue was full, or the write failed

	delay time.Duration
	rate  int64     // bytes per second; 0: unlimited
	free  time.Time // when the queued packets will have been sent at that rate
}

type packet struct {
	due  time.Time
	data []byte
}

func newRelay(device io.ReadWriteCloser) *relay {
	return &relay{device: device, queues: make(map[flow]*delayQueue), ending: make(chan struct{})}
}

// openRelay makes the relay's device in the router's namespace.
func (n *network) openRelay(ctx context.Context) (*relay, error) {
	var device *os.File
	err := n.within(router, func() (err error) {
		device, err = openTUN(relayLink)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("make the TUN device for slow links: %w", err)
	}
	err = ip(ctx, n.namespace(router), "link set "+relayLink+" up",
		fmt.Sprintf("route add default dev %s table %d", relayLink, relayTable))
	if err != nil {
		return nil, errors.Join(fmt.Errorf("set up the TUN device for slow links: %w", err), device.Close())
	}
	return newRelay(device), nil
}

// openTUN creates a TUN device in the calling thread's namespace. Closing the file
// removes it.
func openTUN(name string) (*os.File, error) {
	fd, err := unix.Open(tunDevice, unix.O_RDWR|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", tunDevice, err)
	}
	request, err := unix.NewIfreq(name)
	if err == nil {
		request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
		err = unix.IoctlIfreq(fd, unix.TUNSETIFF, request)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("make device %s: %w", name, err), unix.Close(fd))
	}
	return os.NewFile(uintptr(fd), tunDevice), nil
}

// set sets the delay and the bandwidth of a flow.
func (r *relay) set(key flow, delay time.Duration, rate int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed {
		return
	}
	q := r.queues[key]
	if q == nil {
		q = &delayQueue{queue: make(chan packet, relayQueue)}
		r.queues[key] = q
		r.wg.Go(func() { r.fail(guard.Do(func() error { r.release(q); return nil })) })
	}
	q.delay, q.rate, q.free = delay, rate, time.Time{}
}

// fail records why the relay stopped delivering packets. It ignores nil.
func (r *relay) fail(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.err = errors.Join(r.err, err)
}

// failed returns the errors that fail has recorded.
func (r *relay) failed() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.err
}

// counts returns the packet counts of a flow.
func (r *relay) counts(key flow) (carried, dropped int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	q := r.queues[key]
	if q == nil {
		return 0, 0
	}
	return q.carried.Load(), q.dropped.Load()
}

// run reads packets until the relay is closed.
func (r *relay) run() error {
	buffer := make([]byte, maxPacket)
	for {
		n, err := r.device.Read(buffer)
		if err != nil {
			select {
			case <-r.ending:
				return nil
			default:
				return fmt.Errorf("read packets of slow links: %w", err)
			}
		}
		r.enqueue(buffer[:n])
	}
}

// enqueue queues a copy of a packet, or drops it if the queue is full. It ignores
// everything except IPv4 packets of slow links.
func (r *relay) enqueue(data []byte) {
	from, to, ok := addresses(data)
	if !ok {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	q := r.queues[flow{from, to}]
	if q == nil {
		return
	}
	if len(q.queue) == cap(q.queue) {
		q.dropped.Add(1)
		return
	}
	if now := time.Now(); q.free.Before(now) {
		q.free = now
	}
	if q.rate > 0 {
		q.free = q.free.Add(time.Duration(int64(len(data)) * int64(time.Second) / q.rate))
	}
	q.queue <- packet{due: q.free.Add(q.delay), data: slices.Clone(data)} // cannot block: there is room, and no other sender
}

// addresses returns the source and destination of an IPv4 packet (RFC 791).
func addresses(data []byte) (from, to netip.Addr, ok bool) {
	if len(data) < 20 || data[0]>>4 != 4 || int(binary.BigEndian.Uint16(data[2:])) > len(data) {
		return from, to, false
	}
	return netip.AddrFrom4([4]byte(data[12:])), netip.AddrFrom4([4]byte(data[16:])), true
}

// release writes the packets of a queue back in order, each when it is due.
func (r *relay) release(q *delayQueue) {
	for {
		select {
		case <-r.ending:
			return
		case p := <-q.queue:
			if wait := time.Until(p.due); wait > 0 {
				select {
				case <-r.ending:
					return
				case <-time.After(wait):
				}
			}
			if _, err := r.device.Write(p.data); err != nil {
				q.dropped.Add(1)
				continue
			}
			q.carried.Add(1)
		}
	}
}

// close ends run and drops what is queued.
func (r *relay) close() error {
	r.mu.Lock()
	r.closed = true
	r.mu.Unlock()
	close(r.ending)
	err := r.device.Close()
	r.wg.Wait()
	return err
}
