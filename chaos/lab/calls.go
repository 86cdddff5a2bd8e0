package lab

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
)

// get is callFrom for a GET request.
func (l *Lab) get(ctx context.Context, node, url string, header http.Header, into any) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	maps.Copy(request.Header, header)
	return l.callFrom(node, request, into)
}

// callFrom sends a request from inside a node, and decodes the JSON response unless into is nil.
func (l *Lab) callFrom(node string, request *http.Request, into any) error {
	transport := &http.Transport{
		DisableKeepAlives: true,
		DialContext:       func(ctx context.Context, _, address string) (net.Conn, error) { return l.dial(ctx, node, address) },
	}
	response, err := (&http.Client{Transport: transport, Timeout: callTimeout}).Do(request)
	if err != nil {
		return err
	}
	defer func() { _ = response.Body.Close() }()
	data, err := io.ReadAll(io.LimitReader(response.Body, 1<<20))
	if response.StatusCode/100 != 2 {
		return fmt.Errorf("%s %s: %s: %s", request.Method, request.URL, response.Status, bytes.TrimSpace(data))
	}
	if err != nil || into == nil {
		return err
	}
	return json.Unmarshal(data, into)
}

// EtcdLeader returns the part that leads etcd, or an error if there is no leader.
func (l *Lab) EtcdLeader(ctx context.Context) (string, error) {
	// A leader that is cut off still claims to lead, so the latest term decides.
	latest := new(clientv3.StatusResponse)
	members := make(map[uint64]string)
	var failed error
	for _, p := range l.partsOf(etcdPart) {
		s, err := l.etcdStatus(ctx, p)
		if err != nil {
			failed = errors.Join(failed, fmt.Errorf("status of %s: %w", p.name, err))
			continue
		}
		members[s.Header.MemberId] = p.name
		if s.RaftTerm > latest.RaftTerm || s.RaftTerm == latest.RaftTerm && latest.Leader == 0 {
			latest = s
		}
	}
	if name, known := members[latest.Leader]; known {
		return name, nil
	}
	return "", errors.Join(errors.New("etcd has no leader"), failed)
}

// etcdStatus queries an etcd member from its own node, which network faults do not
// affect.
func (l *Lab) etcdStatus(ctx context.Context, p *part) (_ *clientv3.StatusResponse, err error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	client, err := clientv3.New(clientv3.Config{
		Endpoints: []string{p.address},
		Logger:    zap.NewNop(),
		DialOptions: []grpc.DialOption{grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			return l.dial(ctx, p.node, p.address)
		})},
	})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, client.Close()) }()
	return client.Status(ctx, p.address)
}

// Behave makes a sample instance answer errorPercent of its requests with 503, and delay
// all of them by up to 1 min. Zero values or a restart restore it.
func (l *Lab) Behave(ctx context.Context, name string, errorPercent int, delay time.Duration) error {
	p, err := l.part(name)
	if err != nil {
		return err
	}
	if p.kind != instancePart {
		return fmt.Errorf("no sample instance %q", name)
	}
	address, err := l.addressOf(p)
	if err != nil {
		return err
	}
	body := fmt.Sprintf(`{"error_percent": %d, "delay": %q}`, errorPercent, delay)
	request, err := http.NewRequestWithContext(ctx, http.MethodPut, "http://"+address+"/chaos", strings.NewReader(body))
	if err != nil {
		return err
	}
	return l.callFrom(p.node, request, nil)
}
