package sitetest

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"sync"
	"time"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/api/registrar"
	"github.com/grayfed/grayfed/federation"
)

// instance runs an instance of the service and keeps it registered, at the edge of its
// own zone first.
func (s *Site) instance(e *Edge) {
	s.T.Helper()
	server := httptest.NewServer(http.HandlerFunc(work))
	s.T.Cleanup(server.Close)
	edges := []string{"http://" + e.Address + ":9081"}
	for _, other := range s.Edges {
		if other != e {
			edges = append(edges, "http://"+other.Address+":9081")
		}
	}
	ttl := federation.Duration(10 * time.Second) // long, because the test process sends the heartbeats, runs etcd and may stall
	r, err := registrar.New(registrar.Options{
		Key: federation.Key{Service: "shop", ID: e.Zone}, Edges: edges, Log: slog.New(slog.NewTextHandler(s.Instances, nil)),
		Registration: api.Registration{Zone: e.Zone, Region: "east", Address: server.Listener.Addr().String(), Version: "v1", TTL: &ttl},
	})
	if err != nil {
		s.T.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		if err := r.Run(ctx); err != nil {
			s.T.Errorf("register %s: %v", e.Zone, err)
		}
	})
	s.T.Cleanup(func() { cancel(); running.Wait() })
}

// work answers after the time that the request asks for, with the length of its body.
func work(w http.ResponseWriter, r *http.Request) {
	n, err := io.Copy(io.Discard, r.Body)
	if err != nil {
		panic(http.ErrAbortHandler)
	}
	if d, err := time.ParseDuration(r.URL.Query().Get("takes")); err == nil {
		time.Sleep(d)
	}
	_, _ = fmt.Fprint(w, n)
}
