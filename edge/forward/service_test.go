package forward_test

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"
	"time"

	. "github.com/grayfed/grayfed/edge/gateway/gatewaytest"
	"github.com/grayfed/grayfed/federation"
)

// TestAllUnhealthyIsLogged: once when it begins, and once when it ends.
func TestAllUnhealthyIsLogged(t *testing.T) {
	var log bytes.Buffer
	now := time.Now()
	r := NewRig(t, func(o *Options) {
		o.Log = slog.New(slog.NewTextHandler(&log, nil))
		o.Now = func() time.Time { return now }
		o.PanicThreshold = 50
	})
	r.Configure(UsersConfig(federation.Strict))
	r.Register(Instance("a", "az1", "v1", "127.0.0.1:1"), Instance("b", "az2", "v1", "127.0.0.1:2"))
	r.Sick("a")
	if log.Len() > 0 {
		t.Errorf("one of two is unhealthy: %s", &log)
	}
	r.Sick("a", "b")
	r.Sick("a", "b")
	r.Configure(UsersConfig(federation.Permissive))
	if text := log.String(); strings.Count(text, "\n") != 1 || !strings.Contains(text, "level=WARN") || !strings.Contains(text, "service=users instances=2 still_used=true") {
		t.Errorf("both are unhealthy: %s", text)
	}
	log.Reset()
	now = now.Add(90 * time.Second)
	r.Sick("b")
	r.Sick()
	if text := log.String(); strings.Count(text, "\n") != 1 || !strings.Contains(text, "level=INFO") || !strings.Contains(text, "service=users after=1m30s") {
		t.Errorf("one is healthy again: %s", text)
	}
}
