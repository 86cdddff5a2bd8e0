package config_test

import (
	"fmt"
	"runtime"
	"strings"
	"testing"

	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/edge/filter/rewrite"
)

func TestSecretsInHeaders(t *testing.T) {
	const text = "- { id: r, upstream: 'http://x', request_headers: { set: { Authorization: 'Bearer ${secret:key} $${secret:no} ${route}' } } }\n"
	set := merge(t, nil, text)
	with := func(value string, previous *config.Documents) (*config.Documents, error) {
		return set.WithSecrets(func(workspace, name string) (string, error) {
			if workspace != "a" || name != "key" || value == "" {
				return "", config.ErrNoSecret
			}
			return value, nil
		}, previous)
	}
	header := func(d *config.Documents) string { return d.Filters(d.Routes[0])[0].(rewrite.Rule).Request.Set[0].Value }
	first, err := with("s3${host}\n", nil)
	if err != nil || header(first) != "Bearer s3$${host} $${secret:no} ${route}" || strings.Contains(first.Routes[0].Rewrite.Request.Set[0].Value, "s3") {
		t.Fatalf("%v, %s", err, header(first))
	}
	if same, _ := with("s3${host}\n", first); !same.SameSecrets(first) {
		t.Error("the same value counts as a change")
	}
	if other, _ := with("other", first); other.SameSecrets(first) || other.Hash != first.Hash {
		t.Error("another value is no change, or changes the hash")
	}
	for value, want := range map[string]string{"": `secret "key", which is not set`, "hidden\r\nX: y": "printable ASCII"} {
		if _, err := with(value, nil); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hidden") {
			t.Errorf("%q: %v", value, err)
		}
		if kept, err := with(value, first); err != nil || header(kept) != header(first) || len(kept.StaleSecrets) != 1 {
			t.Errorf("%q does not keep the previous value: %v", value, err)
		}
	}
	for _, bad := range []string{strings.Replace(text, "request_", "response_", 1), strings.Replace(text, ":key", ":../key", 1)} {
		if _, err := config.ParseDocuments(files(bad)); err == nil {
			t.Errorf("accepted: %s", bad)
		}
	}
}

func TestRoutesShareOneCopyOfAList(t *testing.T) {
	var routes, list strings.Builder
	for n := range 50 {
		fmt.Fprintf(&routes, "- { id: r%d, path: /%[1]d, upstream: 'http://x', addresses: { deny_file: abusers } }\n", n)
	}
	for n := range 2000 {
		fmt.Fprintf(&list, "10.%d.%d.1\n", n>>8, byte(n))
	}
	one, _, _ := strings.Cut(routes.String(), "\n")
	for _, lastLine := range []string{"", "garbage"} {
		allocated := func(routes string) uint64 {
			set := merge(t, nil, routes)
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			_, err := set.WithSecrets(func(_, _ string) (string, error) { return strings.Clone(list.String() + lastLine), nil }, nil)
			if runtime.ReadMemStats(&after); (err == nil) != (lastLine == "") {
				t.Fatalf("last line %q: %v", lastLine, err)
			}
			return after.TotalAlloc - before.TotalAlloc
		}
		if first, all := allocated(one), allocated(routes.String()); all > 3*first {
			t.Errorf("last line %q: %d bytes for one route, %d for 50", lastLine, first, all)
		}
	}
}
