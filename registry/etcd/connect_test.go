package etcd

import (
	"context"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
)

func TestConnectRefusesBadOptions(t *testing.T) {
	t.Parallel()
	secure := []string{"https://127.0.0.1:2379"}
	for want, o := range map[string]Options{
		"no endpoint":           {},
		"allowed http":          {Endpoints: []string{"127.0.0.1:2379"}},
		"all http or all https": {Endpoints: []string{"http://127.0.0.1:1", "https://127.0.0.1:2"}},
		"need TLS":              {Endpoints: secure},
		"password go together":  {Endpoints: secure, Username: "x"},
		"dial timeout":          {Endpoints: secure, DialTimeout: -1},
	} {
		client, err := Connect(o)
		if err == nil {
			_ = client.Close()
		}
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: %v, want %q", o, err, want)
		}
	}
}

// etcd34 grants a token only to calls without one, and answers only calls with the one granted.
type etcd34 struct {
	etcdserverpb.UnimplementedAuthServer
	etcdserverpb.UnimplementedKVServer
}

func (etcd34) Authenticate(ctx context.Context, _ *etcdserverpb.AuthenticateRequest) (*etcdserverpb.AuthenticateResponse, error) {
	if len(metadata.ValueFromIncomingContext(ctx, rpctypes.TokenFieldNameGRPC)) > 0 {
		return nil, rpctypes.ErrGRPCInvalidAuthToken
	}
	return &etcdserverpb.AuthenticateResponse{Token: "granted"}, nil
}

func (etcd34) Range(ctx context.Context, _ *etcdserverpb.RangeRequest) (*etcdserverpb.RangeResponse, error) {
	if !slices.Equal(metadata.ValueFromIncomingContext(ctx, rpctypes.TokenFieldNameGRPC), []string{"granted"}) {
		return nil, rpctypes.ErrGRPCInvalidAuthToken
	}
	return &etcdserverpb.RangeResponse{Header: &etcdserverpb.ResponseHeader{}}, nil
}

func TestLoginAtAnOldEtcd(t *testing.T) {
	t.Parallel()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer()
	etcdserverpb.RegisterAuthServer(server, etcd34{})
	etcdserverpb.RegisterKVServer(server, etcd34{})
	go func() { _ = server.Serve(listener) }() // until Stop
	t.Cleanup(server.Stop)
	client, err := Connect(Options{Endpoints: []string{"http://" + listener.Addr().String()}, Username: "root", Password: func() (string, error) { return "s3cret", nil }})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = client.Close() })
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
	defer cancel()
	if _, err := client.Get(ctx, "x"); err != nil {
		t.Error(err)
	}
}
