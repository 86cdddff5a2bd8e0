package main

import (
	"slices"
	"strings"
	"testing"
)

func TestUpdates(t *testing.T) {
	for _, c := range []struct {
		args    string
		says    string
		updates []string
	}{
		{"drain user-service/az1-v1 user-service/az2-v1", "user-service/az1-v1 is draining\nuser-service/az2-v1 is draining\n", []string{"drain user-service/az1-v1", "drain user-service/az2-v1"}},
		{"undrain user-service/az1-v2-beta", "user-service/az1-v2-beta is no longer draining\n", []string{"undrain user-service/az1-v2-beta"}},
		{"weight user-service/az1-v1 10", "user-service/az1-v1 has weight 10\n", []string{"set weight 10 user-service/az1-v1"}},
		{"weight user-service/az1-v1 user-service/az2-v1 0",
			"user-service/az1-v1 has weight 0: it gets no new requests\nuser-service/az2-v1 has weight 0: it gets no new requests\n",
			[]string{"set weight 0 user-service/az1-v1", "set weight 0 user-service/az2-v1"}},
		{"weight user-service/odd 1", "user-service/odd has weight 1 (queued: etcd does not answer; until it does, only this edge knows)\n", []string{"set weight 1 user-service/odd"}},
	} {
		edge := newStandIn(t, false)
		got := grayfed(t, append(strings.Fields(c.args), "--edge", edge.URL)...)
		if got.code != 0 || got.stdout != c.says {
			t.Errorf("%s: %+v", c.args, got)
		}
		edge.locked(func() {
			if !slices.Equal(edge.updates, c.updates) {
				t.Errorf("%s: sent %v", c.args, edge.updates)
			}
		})
	}
}

func TestDrainOutput(t *testing.T) {
	edge := newStandIn(t, false)
	for _, as := range []string{"json", "yaml"} {
		got := grayfed(t, "drain", "user-service/az1-v1", "--edge", edge.URL, "-o", as)
		if got.code != 0 {
			t.Errorf("%+v", got)
		}
		golden(t, "drain."+as, got.stdout)
	}

	// One that is not there does not keep the others from draining.
	got := grayfed(t, "drain", "user-service/none", "user-service/az2-v1", "--edge", edge.URL)
	if got.code != 1 || got.stdout != "user-service/az2-v1 is draining\n" ||
		!strings.Contains(got.stderr, "user-service/none is not registered") || strings.Count(got.stderr, "\n") != 1 {
		t.Errorf("%+v", got)
	}
}
