package certs

import (
	"crypto/sha256"
	"fmt"
	"io"
	"os"
	"slices"
	"syscall"
	"time"
)

const (
	// maxFileSize limits one file, in bytes. A bundle of all public roots takes a quarter of it.
	maxFileSize = 1 << 20
	// racyWindow is the age up to which a file is read even if its time and size are unchanged:
	// two writes may fall within one tick of the file system's clock.
	racyWindow = 2 * time.Second
)

// source is a value that is parsed from files and follows them. It is not safe for concurrent use.
type source[T any] struct {
	files []string
	parse func(contents [][]byte) (T, error)
	// check, if set, returns an error if next must not replace value yet.
	check     func(next, value T) error
	value     T  // active
	candidate *T // parsed, but rejected by check so far; may be nil

	seen    []fileState // at the last read
	readAt  time.Time
	sum     [sha256.Size]byte // of the content that was read last; zero if reading failed
	pending []fileState       // changed at the last poll, and not read yet
	failure string            // why the current content is not active; "" if it is
}

// fileState is the metadata that shows whether a file has changed. Links are followed.
type fileState struct {
	size, modified int64 // bytes, Unix nanoseconds
	inode, device  uint64
	failure        string // the error of stat
}

func stateOf(path string) fileState {
	info, err := os.Stat(path)
	if err != nil {
		return fileState{failure: err.Error()}
	}
	state := fileState{size: info.Size(), modified: info.ModTime().UnixNano()}
	if stat, ok := info.Sys().(*syscall.Stat_t); ok {
		state.inode, state.device = stat.Ino, uint64(stat.Dev) //nolint:unconvert // its type differs between systems
	}
	return state
}

func (s *source[T]) stat() []fileState {
	states := make([]fileState, len(s.files))
	for i, file := range s.files {
		states[i] = stateOf(file)
	}
	return states
}

// unchanged reports whether the files are certain to have the content that was read last.
func (s *source[T]) unchanged(found []fileState) bool {
	young := func(f fileState) bool { return f.modified > s.readAt.Add(-racyWindow).UnixNano() }
	readable := s.sum != [sha256.Size]byte{} // chmod and chown do not show in a fileState
	return readable && slices.Equal(found, s.seen) && !slices.ContainsFunc(found, young)
}

// load reads the files for the first time.
func (s *source[T]) load(now time.Time) error {
	_, err := s.read(s.stat(), now)
	return err
}

// poll checks the files and reports whether value has changed. If the files cannot be used, it
// keeps value and returns the error once. Changed files are read when two consecutive polls find
// them the same, because a certificate and its key are replaced one after the other.
func (s *source[T]) poll(now time.Time) (changed bool, err error) {
	found := s.stat()
	if s.unchanged(found) {
		s.pending = nil
		return s.promote()
	}
	if !slices.Equal(found, s.seen) && !slices.Equal(found, s.pending) {
		s.pending = found
		return false, nil
	}
	s.pending = nil
	return s.read(found, now)
}

func (s *source[T]) read(found []fileState, now time.Time) (changed bool, err error) {
	s.seen, s.readAt = found, now
	contents, sum, err := readFiles(s.files)
	if err == nil && sum == s.sum {
		return s.promote()
	}
	s.sum, s.candidate = sum, nil
	var value T
	if err == nil {
		value, err = s.parse(contents)
	}
	if err != nil {
		return false, s.fail(err)
	}
	s.candidate = &value
	return s.promote()
}

// promote activates the candidate, unless check rejects it. A later call may accept it.
func (s *source[T]) promote() (changed bool, err error) {
	if s.candidate == nil {
		return false, nil
	}
	if s.check != nil {
		if err := s.check(*s.candidate, s.value); err != nil {
			return false, s.fail(err)
		}
	}
	s.value, s.candidate, s.failure = *s.candidate, nil, ""
	return true, nil
}

// fail records err, and returns it unless it is the same as the previous one.
func (s *source[T]) fail(err error) error {
	text := err.Error()
	if text == s.failure {
		return nil
	}
	s.failure = text
	return err
}

// readFiles returns the contents of the files and a hash of them, which is zero after an error.
func readFiles(files []string) (contents [][]byte, sum [sha256.Size]byte, err error) {
	hash := sha256.New()
	for _, file := range files {
		data, err := readFile(file)
		if err != nil {
			return nil, [sha256.Size]byte{}, err
		}
		fmt.Fprintf(hash, "%d\n", len(data))
		hash.Write(data)
		contents = append(contents, data)
	}
	return contents, [sha256.Size]byte(hash.Sum(nil)), nil
}

func readFile(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close() // it was only read
	data, err := io.ReadAll(io.LimitReader(f, maxFileSize+1))
	if err != nil {
		return nil, err
	}
	if len(data) > maxFileSize {
		return nil, fmt.Errorf("%s is larger than %d bytes", path, maxFileSize)
	}
	return data, nil
}
