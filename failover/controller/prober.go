package controller

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/grayfed/grayfed/failover"
)

// maxProbes limits the probes in flight.
const maxProbes = 64

// prober checks the data listeners of other edges, over connections of its own.
type prober struct {
	timeout time.Duration
	failed  atomic.Uint64 // probes without an answer; read by metrics
}

type probeResult struct {
	target failover.Target
	sent   time.Time
	result failover.ProbeResult
}

// probe checks all targets concurrently and returns within the timeout.
func (p *prober) probe(ctx context.Context, targets []failover.Target) []probeResult {
	ctx, cancel := context.WithTimeout(ctx, p.timeout)
	defer cancel()
	results := make([]probeResult, len(targets))
	slots := make(chan struct{}, maxProbes)
	var running sync.WaitGroup
	for n, target := range targets {
		running.Go(func() {
			slots <- struct{}{}
			defer func() { <-slots }()
			sent := time.Now()
			result, err := Ping(ctx, target)
			if err != nil {
				p.failed.Add(1)
			}
			results[n] = probeResult{target, sent, result}
		})
	}
	running.Wait()
	return results
}

// isEdgeStatus reports whether an edge can answer a ping with this status, including a redirect to
// HTTPS. The address of a dead edge may soon belong to another server.
func isEdgeStatus(status string) bool {
	return status == "204" || status == "503" || strings.HasPrefix(status, "3")
}

const pingRequest = "OPTIONS * HTTP/1.1\r\nHost: grayfed\r\nConnection: close\r\n\r\n"

// Ping sends OPTIONS * to a data listener. It returns an error only with ProbeFailed. Connecting is
// not enough, because the kernel does that for a frozen process too. A listener that closes the
// connection is alive: it may require a PROXY header or a client certificate. Its certificate is
// not verified, since that says nothing about liveness.
func Ping(ctx context.Context, target failover.Target) (failover.ProbeResult, error) {
	var dialer net.Dialer
	conn, err := dialer.DialContext(ctx, "tcp", target.Address)
	if err != nil {
		return failover.ProbeFailed, fmt.Errorf("probe edge %s: %w", target.Edge, err)
	}
	defer func() { _ = conn.Close() }() // nothing is written that could be lost
	defer context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })()
	stream := conn
	if target.TLS {
		stream = tls.Client(conn, &tls.Config{InsecureSkipVerify: true, MinVersion: tls.VersionTLS12})
	}
	_, err = io.WriteString(stream, pingRequest)
	var line, status []byte
	if err == nil {
		answer := bufio.NewReaderSize(stream, 64)
		if line, err = answer.ReadSlice(' '); err == nil {
			status, _ = answer.Peek(3)
		}
	}
	var failure syscall.Errno
	switch {
	case ctx.Err() != nil:
		return failover.ProbeFailed, fmt.Errorf("probe edge %s: no answer from %s: %w", target.Edge, target.Address, ctx.Err())
	case err == nil && bytes.HasPrefix(line, []byte("HTTP/1.")) && isEdgeStatus(string(status)):
		if string(status) == "503" {
			return failover.ProbeNotReady, nil
		}
	case err == nil, errors.Is(err, bufio.ErrBufferFull):
		return failover.ProbeFailed, fmt.Errorf("probe edge %s: the server at %s is not an edge", target.Edge, target.Address)
	case errors.As(err, &failure) && failure != syscall.ECONNRESET && failure != syscall.EPIPE:
		return failover.ProbeFailed, fmt.Errorf("probe edge %s: %w", target.Edge, err) // a network error, not a reaction of the edge
	}
	return failover.ProbeReady, nil
}
