package config

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// stepper polls a watch step by step.
type stepper struct {
	t         *testing.T
	file      string
	watch     pathWatch
	delivered []string // hash or error
}

func newStepper(t *testing.T, text string) *stepper {
	t.Helper()
	s := &stepper{t: t, file: filepath.Join(t.TempDir(), "routes.yaml")}
	s.watch = pathWatch{path: s.file, read: readAll, deliver: func(d *Documents, err error) {
		if err != nil {
			s.delivered = append(s.delivered, err.Error())
			return
		}
		s.delivered = append(s.delivered, d.Routes[0].Path)
	}}
	s.write(text)
	return s
}

func (s *stepper) write(text string) {
	s.t.Helper()
	if err := os.WriteFile(s.file, []byte(text), 0o600); err != nil {
		s.t.Fatal(err)
	}
}

// poll looks once and expects how many deliveries there have been.
func (s *stepper) poll(settled bool, deliveries int) {
	s.t.Helper()
	if got := s.watch.poll(time.Now()); got != settled {
		s.t.Errorf("settled: %v, want %v", got, settled)
	}
	if len(s.delivered) != deliveries {
		s.t.Fatalf("delivered %q, want %d of them", s.delivered, deliveries)
	}
}

const (
	valid   = "[{ id: a, path: /1, upstream: 'http://s' }]"
	changed = "[{ id: a, path: /1/2, upstream: 'http://s' }]"
)

// TestChangedFilesMustSettle: a file that is truncated and then written is
// read once it stays as it is.
func TestChangedFilesMustSettle(t *testing.T) {
	s := newStepper(t, valid)
	s.poll(false, 0)
	s.poll(true, 1)
	s.write("")
	s.poll(false, 1)
	s.write(changed)
	s.poll(false, 1)
	s.poll(true, 2)
	if s.delivered[1] != "/1/2" {
		t.Errorf("delivered %q", s.delivered)
	}
}

// TestReadDocumentsWaitsForReplacement: an edge that starts while its documents are
// written finds them truncated for a moment.
func TestReadDocumentsWaitsForReplacement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStepper(t, "")
		go func() {
			time.Sleep(time.Millisecond) // on the test's clock: after the first look
			s.write(valid)
		}()
		if documents, err := ReadDocuments(s.file); err != nil || len(documents.Routes) != 1 {
			t.Errorf("%+v, %v", documents, err)
		}
	})
}

// TestFilesThatChangeUnderTheReaderAreReadAgain: what was read together with
// the change is not delivered.
func TestFilesThatChangeUnderTheReaderAreReadAgain(t *testing.T) {
	s := newStepper(t, valid)
	s.watch.read = func(found listing) ([]File, Problems) {
		files, problems := readAll(found)
		s.watch.read = readAll
		s.write(changed)
		return files, problems
	}
	s.poll(false, 0)
	s.poll(false, 0)
	s.poll(true, 1)
	if s.delivered[0] != "/1/2" {
		t.Errorf("delivered %q", s.delivered)
	}
}

// TestOneFailureIsReportedOnce, however often the file is written with it.
func TestOneFailureIsReportedOnce(t *testing.T) {
	s := newStepper(t, "[{ id: a, path: bad, upstream: 'http://s' }]")
	s.poll(false, 0)
	s.poll(true, 1)
	s.write("[{ id: a, path: bad, upstream: 'http://s' }] # once more")
	s.poll(false, 1)
	s.poll(true, 1)
	s.write(valid)
	s.poll(false, 1)
	s.poll(true, 2)
	s.write("[{ id: a, path: bad, upstream: 'http://s' }]")
	s.poll(false, 2)
	s.poll(true, 3)
	if err := os.Remove(s.file); err != nil {
		t.Fatal(err)
	}
	s.poll(false, 3)
	s.poll(true, 4)
	s.poll(true, 4)
}

// TestSubfoldersAreWarnedOf, once, when they get documents. What changes in them is no
// reason to read anything, and hidden ones are those of mounted configuration maps.
func TestSubfoldersAreWarnedOf(t *testing.T) {
	s := newStepper(t, valid)
	folder := filepath.Dir(s.file)
	var warnings []Problem
	reads := 0
	s.watch.path = folder
	s.watch.read = func(found listing) ([]File, Problems) {
		reads++
		return readAll(found)
	}
	s.watch.deliver = func(d *Documents, err error) {
		if err != nil {
			t.Fatal(err)
		}
		s.delivered = append(s.delivered, d.Routes[0].Path)
		warnings = d.Warnings
	}
	old := time.Now().Add(-time.Hour)
	if err := os.Chtimes(s.file, old, old); err != nil {
		t.Fatal(err)
	}
	put := func(name string) {
		t.Helper()
		file := filepath.Join(folder, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(file, []byte(valid), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	put("..data/routes.yaml")
	put("notes/README.md")
	s.poll(false, 0)
	s.poll(true, 1)
	if warnings != nil {
		t.Errorf("warned without a reason: %v", warnings)
	}
	put("team-a/new.yaml")
	s.poll(false, 1)
	s.poll(true, 2)
	want := Problem{File: filepath.Join(folder, "team-a"), Found: "documents in a subfolder, which are not read", Allowed: "documents in " + folder + " itself"}
	if !slices.Equal(warnings, []Problem{want}) {
		t.Errorf("warnings: %v, want %v", warnings, want)
	}
	put("team-a/newer.yaml")
	put("notes/more.md")
	s.poll(true, 2)
	if reads != 2 {
		t.Errorf("documents were read %d times, want 2", reads)
	}
	if err := os.RemoveAll(filepath.Join(folder, "team-a")); err != nil {
		t.Fatal(err)
	}
	s.poll(false, 2)
	s.poll(true, 3)
	if warnings != nil {
		t.Errorf("the subfolder is gone: %v", warnings)
	}
}

// An edge reads its documents before it watches them. Only a change since then is parsed.
func TestKnownDocumentsAreNotParsedAgain(t *testing.T) {
	const first, second = `[{id: a, path: /a, upstream: "http://a.test"}]`, `[{id: a, path: /b, upstream: "http://a.test"}]`
	for text, want := range map[string][]string{first: nil, second: {"/b"}} {
		synctest.Test(t, func(t *testing.T) {
			s := newStepper(t, first)
			source := NewPathSource(s.file, time.Second)
			source.Known, _ = ReadDocuments(s.file)
			s.write(text)
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			_ = source.Watch(ctx, s.watch.deliver)
			if !slices.Equal(s.delivered, want) {
				t.Errorf("delivered %q, want %q", s.delivered, want)
			}
		})
	}
}
