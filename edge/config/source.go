package config

import (
	"context"
	"fmt"
	"reflect"
	"slices"
	"sync"
	"time"
)

// DefaultPollInterval is how often a [PathSource] checks for changes.
const DefaultPollInterval = 500 * time.Millisecond

const (
	// Editors truncate a file and then write it. So changed files are read only after they
	// have stayed the same for the poll interval divided by settleDivisor.
	settleDivisor = 5
	// Two writes may fall within one tick of the file system's clock. So the content of a
	// file younger than racyWindow is compared even if its time and size are unchanged.
	racyWindow = 2 * time.Second
	readTries  = 5 // while files keep changing
)

// PathSource watches a file, or a folder's *.yaml, *.yml and *.json files except hidden ones.
// It compares names, sizes, times and inodes and follows links, so it notices renames and
// switched links. It reads one consistent state: files that change meanwhile are read again.
// Subfolders are not read, and cause a warning if they contain documents.
type PathSource struct {
	// Known may be set before Watch to documents that the caller has already read from the
	// path. Watch then need not parse and deliver the same files again.
	Known *Documents

	path     string
	interval time.Duration

	mu    sync.Mutex // held while polling and delivering
	watch *pathWatch // nil unless Watch is running
}

// NewPathSource returns a source that polls path. The interval must be positive.
func NewPathSource(path string, interval time.Duration) *PathSource {
	return &PathSource{path: path, interval: interval}
}

// Watch calls deliver, one call at a time, until ctx ends, and returns ctx's error. The
// first call comes as soon as the files are stable. Each call has one of:
//
//   - a valid set, if its Hash or Warnings differ from the previous set or it follows an error;
//   - an error, once for each distinct one. The previous set should stay active.
func (s *PathSource) Watch(ctx context.Context, deliver func(*Documents, error)) error {
	w := &pathWatch{path: s.path, read: readAll, deliver: deliver}
	if s.Known != nil && len(s.Known.Warnings) == 0 { // warnings also depend on the folder
		w.content = s.Known.Files
	}
	s.Known = nil // a later set may replace it
	s.setWatch(w)
	defer s.setWatch(nil)
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case now := <-timer.C:
			if s.poll(now) {
				timer.Reset(s.interval)
			} else {
				timer.Reset(min(s.interval, DefaultPollInterval) / settleDivisor)
			}
		}
	}
}

// Reload makes a running Watch poll now, without waiting for changed files to settle. It
// returns after any change has been delivered.
func (s *PathSource) Reload() {
	for range readTries {
		if s.poll(time.Now()) {
			return
		}
	}
}

func (s *PathSource) setWatch(w *pathWatch) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.watch = w
}

func (s *PathSource) poll(now time.Time) (settled bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.watch == nil || s.watch.poll(now)
}

// pathWatch is the state of a running Watch.
type pathWatch struct {
	path    string
	read    func(listing) ([]File, Problems) // readAll, except in tests
	deliver func(*Documents, error)

	seen      listing // at the last read
	readAt    time.Time
	content   []File  // at the last read
	pending   listing // changed, but not settled yet
	readError string  // of the last poll
	delivered string  // the last error, or the hash and warnings of the last set
}

// poll checks for changes once. It returns false if a change needs another poll to settle.
func (w *pathWatch) poll(now time.Time) (settled bool) {
	found, problems := list(w.path)
	if problems != nil {
		return w.fail(problems)
	}
	same := slices.Equal(found, w.seen)
	if same && !w.seen.modifiedAfter(w.readAt.Add(-racyWindow)) {
		w.pending = nil
		return true
	}
	if !same && !slices.Equal(found, w.pending) {
		w.pending = found
		return false
	}
	files, problems := w.read(found)
	if problems != nil {
		return w.fail(problems)
	}
	if again, _ := list(w.path); !slices.Equal(found, again) {
		w.pending = again
		return false
	}
	w.pending, w.readError = nil, ""
	warnings := found.warnings()
	changed := !reflect.DeepEqual(files, w.content) || !slices.Equal(warnings, w.seen.warnings())
	w.seen, w.readAt, w.content = found, now, files
	if changed {
		w.deliverIfNew(parseDocuments(files, warnings))
	}
	return true
}

// fail delivers a read error when a second poll confirms it, because a file that is being
// replaced may be missing for a moment. Any content after the error counts as changed.
func (w *pathWatch) fail(err error) (settled bool) {
	w.seen, w.pending = nil, nil
	if text := err.Error(); text != w.readError {
		w.readError = text
		return false
	}
	w.content = nil
	w.deliverIfNew(nil, err)
	return true
}

func (w *pathWatch) deliverIfNew(documents *Documents, err error) {
	result := fmt.Sprint(err)
	if err == nil {
		result = fmt.Sprint(documents.Hash, documents.Warnings)
	}
	if result != w.delivered {
		w.delivered = result
		w.deliver(documents, err)
	}
}

// ReadDocuments reads a file or folder once, as [PathSource] does. The error
// is a [Problems].
func ReadDocuments(path string) (documents *Documents, err error) {
	for _, delay := range []time.Duration{0, DefaultPollInterval / settleDivisor} {
		time.Sleep(delay) // the first try may meet files that are being replaced
		if files, warnings, problems := readStable(path); problems != nil {
			err = problems
		} else if documents, err = parseDocuments(files, warnings); err == nil {
			break
		}
	}
	return documents, err
}

// readStable reads one consistent state of a file or folder, with the warnings of its listing.
func readStable(path string) (files []File, warnings, problems Problems) {
	for range readTries {
		found, problems := list(path)
		if problems != nil {
			return nil, nil, problems
		}
		files, problems := readAll(found)
		if again, _ := list(path); slices.Equal(found, again) {
			return files, found.warnings(), problems
		}
	}
	return nil, nil, Problems{{File: path, Found: "files that keep changing", Allowed: "files that stay the same while they are read"}}
}

// ReadFiles reads files and folders as [PathSource] does, without parsing them. The warnings
// are about subfolders, and the error is a [Problems].
func ReadFiles(paths []string) (all []File, warnings []Problem, err error) {
	var problems Problems
	read := make(map[string]bool)
	for _, path := range paths {
		files, subfolders, unreadable := readStable(path)
		problems.add(unreadable...)
		warnings = append(warnings, subfolders...)
		for _, file := range files {
			if !read[file.Name] {
				all, read[file.Name] = append(all, file), true
			}
		}
	}
	return all, warnings, problems.sorted()
}
