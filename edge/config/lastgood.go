package config

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/grayfed/grayfed/federation"
)

// lastGoodSchema is the version of the file format. It changes only when older versions can
// no longer read the file; adding a field does not change it.
const lastGoodSchema = 1

// LastGood is the last set of documents that an edge has applied. An edge whose
// documents are invalid, unreadable or missing when it starts uses it instead.
type LastGood struct {
	Documents *Documents
	Source    string // the path that the documents were read from
	Applied   time.Time
}

// lastGoodFile holds the documents as they were written, so that each version decodes them itself.
type lastGoodFile struct {
	Schema  int       `json:"schema"`
	Source  string    `json:"source"`
	Applied time.Time `json:"applied"`
	Files   []File    `json:"files"`
}

// Save replaces the file at path, see [federation.ReplaceFile]. Documents may hold secrets, so
// only the edge's user may read it.
func (l *LastGood) Save(path string) error {
	data, err := json.Marshal(lastGoodFile{Schema: lastGoodSchema, Source: l.Source, Applied: l.Applied, Files: l.Documents.Files})
	if err != nil {
		return err
	}
	return federation.ReplaceFile(path, func(file io.Writer) error { _, err := file.Write(data); return err })
}

// ReadLastGood reads what [LastGood.Save] wrote. The error wraps
// [fs.ErrNotExist] when there is no file, and a [Problems] when this version
// rejects the documents.
func ReadLastGood(path string) (*LastGood, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	var saved lastGoodFile
	if err := json.Unmarshal(data, &saved); err != nil {
		return nil, fmt.Errorf("the file is damaged: %w", err)
	}
	if saved.Schema != lastGoodSchema {
		return nil, fmt.Errorf("written by another version of grayfed: schema %d, this version reads %d", saved.Schema, lastGoodSchema)
	}
	documents, err := newSetBuilder(mode{acceptOldNames: true}, 0).build(saved.Files)
	if err != nil {
		return nil, err
	}
	return &LastGood{Documents: documents, Source: saved.Source, Applied: saved.Applied}, nil
}
