package bundle

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/grayfed/grayfed/federation"
)

// Local is what an edge runs of a workspace.
type Local struct {
	// Pointer is the last one that the edge has followed. Generation is the one that Bundle is from.
	Pointer    federation.Generation `json:"pointer"`
	Generation int64                 `json:"generation"`
	Bundle     *Bundle               `json:"-"`
	Secrets    map[string]Secret     `json:"secrets"` // encrypted
}

// LastGood is what an edge starts with if etcd does not answer.
type LastGood struct {
	Applied    time.Time        `json:"applied"`
	Workspaces map[string]Local `json:"workspaces"`
}

type lastGoodFile struct {
	LastGood
	Federation string            `json:"federation"`
	Bundles    map[string]string `json:"bundles"`           // hashes by workspace
	Content    map[string]string `json:"content,omitempty"` // manifests and chunks by hash
}

// SaveLastGood replaces the file at path, see [federation.ReplaceFile].
func (s *Store) SaveLastGood(path string, last LastGood) error {
	file, content := lastGoodFile{LastGood: last, Federation: s.federation, Bundles: make(map[string]string)}, make(map[string]string)
	for name, local := range last.Workspaces {
		file.Bundles[name], content[local.Bundle.Hash] = local.Bundle.Hash, local.Bundle.manifest
		for _, c := range local.Bundle.chunks {
			content[c.hash] = c.data
		}
	}
	// The content is encoded chunk by chunk. All at once, it would allocate four times its size.
	return federation.ReplaceFile(path, func(out io.Writer) error {
		w := bufio.NewWriterSize(out, 64<<10) // Flush returns the first error of any write
		values, separator := json.NewEncoder(w), ""
		_, _ = w.WriteString(strings.TrimSuffix(encode(file), "}") + `,"content":{`)
		for hash, data := range content {
			_, _ = w.WriteString(separator + `"` + hash + `":`)
			_, separator = values.Encode(data), ","
		}
		_, _ = w.WriteString("}}")
		return w.Flush()
	})
}

// ReadLastGood reads what SaveLastGood wrote. Without a file, the error wraps [os.ErrNotExist].
func (s *Store) ReadLastGood(path string) (*LastGood, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	var file lastGoodFile
	if err := decode(data, &file); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	} else if file.Federation != s.federation {
		return nil, fmt.Errorf("%s: it is from the federation with the prefix %q", path, file.Federation)
	}
	read := func([]string) (map[string]string, error) { return file.Content, nil }
	for name, local := range file.Workspaces {
		hash, ok := file.Bundles[name]
		if !ok { // an empty hash would stand for no documents
			return nil, fmt.Errorf("%s: it has no bundle for workspace %s", path, federation.Quote(name))
		}
		if local.Bundle, err = load(owner{s.federation, name}, hash, new(Bundle), read, read); err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
		file.Workspaces[name] = local
	}
	return &file.LastGood, nil
}
