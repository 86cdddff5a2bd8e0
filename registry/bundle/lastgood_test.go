package bundle

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestLastGood(t *testing.T) {
	t.Parallel()
	s, path := NewStore(nil, "/grayfed/"), filepath.Join(t.TempDir(), "workspaces.json")
	if _, err := s.ReadLastGood(path); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("without a file: %v", err)
	}
	b, _ := s.Build("a", routes(300, "<täxt>\n"), new(Bundle))
	if err := s.SaveLastGood(path, LastGood{Workspaces: map[string]Local{
		"a": {Generation: 7, Bundle: b, Secrets: map[string]Secret{"token": {Data: []byte{1}}}}, "empty": {Bundle: new(Bundle)},
	}}); err != nil {
		t.Fatal(err)
	}
	last, err := s.ReadLastGood(path)
	if err != nil {
		t.Fatal(err)
	}
	if a := last.Workspaces["a"]; a.Generation != 7 || a.Bundle.Digest != b.Digest || len(a.Secrets["token"].Data) != 1 || last.Workspaces["empty"].Bundle.Len() != 0 {
		t.Errorf("read %+v", last)
	}
	_, err = NewStore(nil, "/other").ReadLastGood(path)
	expectError(t, "another federation", err, `the prefix "/grayfed"`)

	data, _ := os.ReadFile(path)
	for want, damaged := range map[string]string{
		"not in grayfed's format": string(data[:len(data)/2]),
		"does not have that hash": strings.Replace(string(data), "täxt", "text", 1),
		"a newer version":         strings.Replace(string(data), `"schema":1`, `"schema":2`, 1),
		"no bundle":               strings.Replace(string(data), `"bundles"`, `"bundlez"`, 1),
	} {
		if err := os.WriteFile(path, []byte(damaged), 0o600); err != nil {
			t.Fatal(err)
		}
		_, err := s.ReadLastGood(path)
		expectError(t, "a damaged file", err, want)
	}
}
