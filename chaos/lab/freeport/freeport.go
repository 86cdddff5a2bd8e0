// Package freeport finds loopback ports for servers that are started later, by
// this process or by its children.
package freeport

import (
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"strconv"
	"sync"
	"syscall"
)

// Each process gets one block of ports, below the kernel's ephemeral range. A block is
// larger than what one package's tests need, because a reused port may still be waiting
// for its first server.
const (
	firstPort = 10_000
	blockSize = 1_000
	blocks    = 22
)

var own struct {
	sync.Mutex
	lock  net.Listener // on the block's first port, for as long as the process runs
	first int
	used  int // ports handed out or found in use
}

// Take returns n ports that are free for TCP and UDP. It reuses a port only after all
// others of its block, and never returns one that another process may get.
func Take(n int) ([]int, error) {
	own.Lock()
	defer own.Unlock()
	if own.lock == nil {
		if err := lockBlock(); err != nil {
			return nil, err
		}
	}
	ports := make([]int, 0, n)
	for tries := 1; tries < blockSize && len(ports) < n; tries++ {
		port := own.first + 1 + own.used%(blockSize-1)
		own.used++
		if free(port) {
			ports = append(ports, port)
		}
	}
	if len(ports) < n {
		return nil, fmt.Errorf("found %d free ports from %d to %d, want %d", len(ports), own.first+1, own.first+blockSize-1, n)
	}
	return ports, nil
}

func lockBlock() (err error) {
	begin := rand.IntN(blocks)
	for i := range blocks {
		own.first = firstPort + (begin+i)%blocks*blockSize
		if own.lock, err = net.Listen("tcp", address(own.first)); err == nil {
			return nil
		}
	}
	return fmt.Errorf("find a block of free ports: %w", err)
}

func free(port int) bool {
	return errors.Join(Probe("tcp", port), Probe("udp", port)) == nil
}

// Probe returns an error if somebody uses a loopback port. The network is tcp or udp.
func Probe(network string, port int) error {
	// A child that this process starts meanwhile would get a copy of the socket, and keep the
	// port in use for a moment after it is closed here.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	var socket io.Closer
	var err error
	if network == "udp" {
		socket, err = net.ListenPacket(network, address(port))
	} else {
		socket, err = net.Listen(network, address(port))
	}
	if err != nil {
		return err
	}
	return socket.Close()
}

func address(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }
