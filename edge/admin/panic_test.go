package admin

import (
	"net/http"
	"sync/atomic"
	"testing"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/federation/guard"
)

// panickingStatus panics when it is asked for the registry.
type panickingStatus struct{ Status }

func (panickingStatus) Registry() api.Registry { panic("status") }

// A handler that panics answers 500, and others continue.
func TestPanicCostsOneRequest(t *testing.T) {
	var panics atomic.Int64
	r := newRig(t, func(o *Options) {
		o.Status = panickingStatus{o.Status}
		o.OnPanic = func(*guard.Panic) { panics.Add(1) }
	})
	for path, want := range map[string]int{"/v1/federation": http.StatusInternalServerError, "/v1/releases": http.StatusOK} {
		response, err := http.Get(r.base + path)
		if err != nil {
			t.Fatal(err)
		}
		_ = response.Body.Close()
		if response.StatusCode != want {
			t.Errorf("%s: %d, want %d", path, response.StatusCode, want)
		}
	}
	if panics.Load() != 1 {
		t.Errorf("%d panics were counted", panics.Load())
	}
}
