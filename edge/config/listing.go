package config

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"
)

// These limits keep stray files from exhausting the edge's memory.
const (
	MaxFileSize  = 16 << 20
	maxFiles     = 10_000
	maxTotalSize = 128 << 20
	maxNames     = 1000 // looked at in each subfolder
)

const atLeastOneDocument = "at least one; to have no documents at all, a file with []"

// listing is the state of one file, or of a folder's document files sorted by path. They
// are followed by the subfolders that contain documents, which are not read.
type listing []fileState

// fileState changes when a file changes; links are followed. A subfolder has only its
// path, so that changes inside it are ignored.
type fileState struct {
	subfolder bool
	path      string
	size      int64
	modified  int64 // Unix nanoseconds
	inode     uint64
	device    uint64
}

func stateOf(path string, info fs.FileInfo) fileState {
	state := fileState{path: path, size: info.Size(), modified: info.ModTime().UnixNano()}
	if stat, ok := info.Sys().(*syscall.Stat_t); ok {
		state.inode, state.device = stat.Ino, uint64(stat.Dev) //nolint:unconvert // its type differs between systems
	}
	return state
}

func (l listing) modifiedAfter(t time.Time) bool {
	return slices.ContainsFunc(l, func(f fileState) bool { return f.modified > t.UnixNano() })
}

// list returns the state of a file or folder. A listing without problems is never empty.
func list(path string) (listing, Problems) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, fileError(path, err, "a file or folder")
	}
	if !info.IsDir() {
		return listing{stateOf(path, info)}, nil
	}
	entries, err := os.ReadDir(path)
	if err != nil {
		return nil, fileError(path, err, "a readable folder")
	}
	var found, subfolders listing
	var total int64
	for _, entry := range entries {
		document := isDocumentName(entry.Name())
		if !document && (hidden(entry.Name()) || entry.Type().IsRegular()) {
			continue
		}
		name := filepath.Join(path, entry.Name())
		switch info, err := os.Stat(name); {
		case err != nil && document:
			return nil, fileError(name, err, "a readable file")
		case err != nil:
		case info.IsDir() && hasDocuments(name):
			subfolders = append(subfolders, fileState{path: name, subfolder: true})
		case info.Mode().IsRegular() && document:
			found = append(found, stateOf(name, info))
			total += info.Size()
		}
	}
	// A folder that is not mounted, or not copied yet, must not remove everything.
	if len(found) == 0 {
		return nil, Problems{{File: path, Found: "no *.yaml, *.yml or *.json file", Allowed: atLeastOneDocument}}
	}
	if len(found) > maxFiles || total > maxTotalSize {
		allowed := fmt.Sprintf("at most %d files of %d MiB together", maxFiles, maxTotalSize>>20)
		return nil, Problems{{File: path, Found: fmt.Sprintf("%d files of %d MiB", len(found), total>>20), Allowed: allowed}}
	}
	return append(found, subfolders...), nil
}

// hasDocuments reports whether a subfolder directly contains documents. It runs at every
// poll, so it neither opens them nor reads a large subfolder to its end.
func hasDocuments(subfolder string) bool {
	folder, err := os.Open(subfolder)
	if err != nil {
		return false
	}
	defer folder.Close()
	names, _ := folder.Readdirnames(maxNames)
	return slices.ContainsFunc(names, isDocumentName)
}

func isDocumentName(name string) bool {
	return !hidden(name) && slices.Contains([]string{".yaml", ".yml", ".json"}, strings.ToLower(filepath.Ext(name)))
}

// hidden matches the temporary files of editors and the internal folders of mounted ConfigMaps.
func hidden(name string) bool { return strings.HasPrefix(name, ".") }

// warnings returns a warning for each subfolder with documents.
func (l listing) warnings() (warnings Problems) {
	for _, f := range l {
		if f.subfolder {
			warnings.add(Problem{File: f.path, Found: "documents in a subfolder, which are not read", Allowed: "documents in " + filepath.Dir(f.path) + " itself"})
		}
	}
	return warnings
}

// readAll reads the files of a listing. If there are problems, it returns no files.
func readAll(found listing) (files []File, problems Problems) {
	for _, state := range found {
		if !state.subfolder {
			data, more := readFile(state.path)
			problems.add(more...)
			files = append(files, File{Name: state.path, Data: data})
		}
	}
	if problems != nil {
		return nil, problems
	}
	return files, nil
}

// readFile reads a file of at most MaxFileSize bytes.
func readFile(path string) ([]byte, Problems) {
	f, err := os.Open(path)
	if err != nil {
		return nil, fileError(path, err, "a readable file")
	}
	defer f.Close()
	var content bytes.Buffer
	if info, err := f.Stat(); err == nil { // one read and no copies, unless the file grows
		content.Grow(int(min(info.Size(), MaxFileSize)) + bytes.MinRead)
	}
	_, err = content.ReadFrom(io.LimitReader(f, MaxFileSize+1))
	data := content.Bytes()
	switch {
	case err != nil:
		return nil, fileError(path, err, "a readable file")
	case len(data) > MaxFileSize:
		return nil, Problems{{File: path, Found: fmt.Sprintf("more than %d bytes", MaxFileSize), Allowed: "at most 16 MiB"}}
	}
	return data, nil
}

// fileError describes an error of the file system without repeating the path.
func fileError(path string, err error, allowed string) Problems {
	found := cmp.Or(errors.Unwrap(err), err).Error()
	if target, linkErr := os.Readlink(path); linkErr == nil && errors.Is(err, fs.ErrNotExist) {
		found = "a link to " + target + ", which does not exist"
	} else if errors.Is(err, fs.ErrPermission) { // the operator is often another user than the edge
		found = fmt.Sprintf("permission denied for user id %d", os.Geteuid())
	}
	return Problems{{File: path, Found: found, Allowed: allowed}}
}
