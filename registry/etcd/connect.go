// Package etcd has what the registry needs from etcd beyond its client: a connection that survives
// outages, a list and watch without gaps, leases, and compaction. It knows nothing about instances.
package etcd

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	grpcbackoff "google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"
)

// Options say how etcd is reached.
type Options struct {
	// Endpoints are URLs, "http://host:port" or "https://host:port".
	Endpoints []string
	// TLS returns the configuration for one connection to a member. Required for
	// https.
	TLS func(serverName string, protocols ...string) *tls.Config
	// Username and Password go together. Password is called for each login, since passwords
	// change while an edge runs.
	Username string
	Password func() (string, error)
	// DialTimeout bounds one connection attempt. Defaults to 2 s.
	DialTimeout time.Duration
}

const (
	// ackTimeout is how long sent data may stay unacknowledged. gRPC sets it as TCP_USER_TIMEOUT, so
	// the connection to a dead machine ends without a RST.
	ackTimeout = 1500 * time.Millisecond
	// pingInterval is gRPC's minimum, and twice the shortest interval that etcd allows by default. An
	// edge sends other calls more often than that.
	pingInterval = 10 * time.Second
)

func (o Options) validate() error {
	var wrong []error
	if len(o.Endpoints) == 0 {
		wrong = append(wrong, errors.New("no endpoint is given"))
	}
	secure := 0
	for _, endpoint := range o.Endpoints {
		switch {
		case strings.HasPrefix(endpoint, "https://"):
			secure++
		case !strings.HasPrefix(endpoint, "http://"):
			wrong = append(wrong, fmt.Errorf("endpoint %q: allowed http://host:port or https://host:port", endpoint))
		}
	}
	if secure != 0 && secure != len(o.Endpoints) {
		wrong = append(wrong, errors.New("endpoints must be all http or all https"))
	}
	if secure != 0 && o.TLS == nil {
		wrong = append(wrong, errors.New("https endpoints need TLS"))
	}
	if (o.Username == "") != (o.Password == nil) {
		wrong = append(wrong, errors.New("user name and password go together"))
	}
	if o.DialTimeout < 0 {
		wrong = append(wrong, fmt.Errorf("dial timeout %s: allowed more than 0", o.DialTimeout))
	}
	return errors.Join(wrong...)
}

// Connect returns a client, which the caller closes. It does not wait for etcd, so that an edge can
// start during an outage. It fails only on invalid options.
func Connect(o Options) (*clientv3.Client, error) {
	if err := o.validate(); err != nil {
		return nil, fmt.Errorf("etcd connection: %w", err)
	}
	o.DialTimeout = cmp.Or(o.DialTimeout, 2*time.Second)
	cfg := clientv3.Config{
		Endpoints:            o.Endpoints,
		DialTimeout:          o.DialTimeout,
		DialKeepAliveTime:    pingInterval,
		DialKeepAliveTimeout: ackTimeout,
		// Callers log the errors that matter.
		Logger: zap.NewNop(),
		DialOptions: []grpc.DialOption{grpc.WithConnectParams(grpc.ConnectParams{
			// gRPC's default grows to two minutes, which delays the recovery after an outage.
			Backoff:           grpcbackoff.Config{BaseDelay: 50 * time.Millisecond, Multiplier: 1.6, Jitter: 0.2, MaxDelay: time.Second},
			MinConnectTimeout: o.DialTimeout,
		})},
	}
	if strings.HasPrefix(o.Endpoints[0], "https://") {
		// Not cfg.TLS: etcd's client would copy it once and never see new certificates.
		cfg.DialOptions = append(cfg.DialOptions, grpc.WithTransportCredentials(freshTLS{credentials.NewTLS(nil), o.TLS}))
	}
	var members silentMembers
	if len(o.Endpoints) > 1 {
		cfg.DialOptions = append(cfg.DialOptions, grpc.WithChainUnaryInterceptor(members.limit))
	}
	if o.Username != "" {
		// With a name and a password, New asks for a token and fails if etcd is down. With a token
		// it does not. etcd rejects this one later, and the client then logs in.
		cfg.DialOptions = append(cfg.DialOptions, grpc.WithChainUnaryInterceptor(logIn(cfg, o.Password)))
		cfg.Token = "none-yet"
	}
	client, err := clientv3.New(cfg)
	if err != nil {
		return nil, fmt.Errorf("etcd connection: %w", err)
	}
	members.client = client
	if o.Username != "" {
		client.Token, client.Username, client.Password = "", o.Username, "from logIn"
	}
	return client, nil
}

// logIn asks for a token on a separate connection. On the client's connection every call carries
// the previous token, and etcd 3.4 rejects a login that comes with an expired one.
func logIn(cfg clientv3.Config, password func() (string, error)) grpc.UnaryClientInterceptor {
	return func(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		login, ok := req.(*etcdserverpb.AuthenticateRequest)
		if !ok {
			return invoke(ctx, method, req, reply, conn, opts...)
		}
		var err error
		if login.Password, err = password(); err != nil {
			return fmt.Errorf("read etcd's password: %w", err)
		}
		client, err := clientv3.New(cfg)
		if err != nil {
			return err
		}
		defer func() { _ = client.Close() }() // it is not used any more
		return invoke(ctx, method, req, reply, client.ActiveConnection(), opts...)
	}
}

// minMemberTime is the shortest timeout of a call to one member: several intercontinental round
// trips.
const minMemberTime = 500 * time.Millisecond

// silentMembers keeps calls away from a member whose process hangs. gRPC alone would close the
// connection only after [pingInterval] and [ackTimeout].
type silentMembers struct {
	client   *clientv3.Client
	checking atomic.Bool
}

// limit gives one member a third of the time that is left to read a key, to write or to grant
// a lease. etcd's client sends each call to the next member in turn. After Unavailable it
// repeats reads and grants itself. It leaves transactions to the caller, who must
// know that etcd may have committed them.
func (s *silentMembers) limit(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	deadline, limited := ctx.Deadline()
	switch r := req.(type) {
	case *etcdserverpb.RangeRequest:
		limited = limited && len(r.RangeEnd) == 0 // a page of a list may take long
	case *etcdserverpb.TxnRequest, *etcdserverpb.LeaseGrantRequest:
	default:
		limited = false
	}
	if !limited {
		return invoke(ctx, method, req, reply, conn, opts...)
	}
	call, cancel := context.WithTimeout(ctx, max(time.Until(deadline)/3, minMemberTime))
	defer cancel()
	err := invoke(call, method, req, reply, conn, opts...)
	if err == nil || call.Err() == nil || ctx.Err() != nil {
		return err
	}
	if s.checking.CompareAndSwap(false, true) {
		go func() {
			defer s.checking.Store(false)
			ReconnectSilent(s.client)
		}()
	}
	return status.Error(codes.Unavailable, "member of etcd does not answer")
}

// ReconnectSilent replaces the connections to the members that do not answer. The new ones get no
// calls until the member answers. Calls on the old ones may still finish.
func ReconnectSilent(client *clientv3.Client) {
	ctx, cancel := context.WithTimeout(client.Ctx(), 2*minMemberTime)
	defer cancel()
	all := client.Endpoints()
	answering := slices.Clone(all)
	var checks sync.WaitGroup
	for n, endpoint := range all {
		checks.Go(func() {
			if _, err := client.Status(ctx, endpoint); err != nil && ctx.Err() != nil {
				answering[n] = ""
			}
		})
	}
	checks.Wait()
	answering = slices.DeleteFunc(answering, func(endpoint string) bool { return endpoint == "" })
	if len(answering) > 0 && len(answering) < len(all) {
		client.SetEndpoints(answering...)
		client.SetEndpoints(all...)
	}
}

// freshTLS asks for a configuration for each connection, since certificates change
// while an edge runs.
type freshTLS struct {
	credentials.TransportCredentials
	config func(serverName string, protocols ...string) *tls.Config
}

// ClientHandshake implements [credentials.TransportCredentials].
func (f freshTLS) ClientHandshake(ctx context.Context, authority string, conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	host, _, err := net.SplitHostPort(authority)
	if err != nil {
		host = authority // without a port
	}
	return credentials.NewTLS(f.config(host)).ClientHandshake(ctx, authority, conn)
}

// Clone implements [credentials.TransportCredentials].
func (f freshTLS) Clone() credentials.TransportCredentials { return f }
