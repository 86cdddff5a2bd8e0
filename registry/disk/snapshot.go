// Package disk has the formats of the two files that let an edge restart without etcd: a snapshot
// of etcd's keys, and a journal of the writes that wait for etcd.
package disk

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strconv"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/grayfed/grayfed/federation"
)

// Header is the first line of a snapshot file. A line for each key follows, and then the SHA-256
// of all lines before:
//
//	key modRevision fingerprint value
//
// Keys must not contain spaces, and values no line breaks.
type Header struct {
	Schema   int       `json:"schema"`
	Prefix   string    `json:"prefix"` // of all keys
	Revision int64     `json:"revision"`
	SavedAt  time.Time `json:"savedAt"`
	Entries  int       `json:"entries"`
}

// Snapshot is the content of a snapshot file.
type Snapshot struct {
	Header
	Values []*mvccpb.KeyValue
	// Fingerprints are stored, by key, because a value may be encoded differently than in etcd.
	Fingerprints map[string]federation.Fingerprint
}

// AddFunc adds a key to a snapshot file.
type AddFunc func(key string, revision int64, fingerprint federation.Fingerprint, value []byte)

// WriteSnapshot replaces the file at path atomically. fill must add header.Entries keys.
func WriteSnapshot(path string, header Header, fill func(AddFunc) error) error {
	return federation.ReplaceFile(path, func(file io.Writer) error {
		sum := sha256.New()
		out := bufio.NewWriterSize(io.MultiWriter(file, sum), 1<<16) // Flush returns its first error
		add := func(key string, revision int64, fingerprint federation.Fingerprint, value []byte) {
			fmt.Fprintf(out, "%s %d %x %s\n", key, revision, fingerprint[:], value)
		}
		if err := errors.Join(json.NewEncoder(out).Encode(header), fill(add), out.Flush()); err != nil {
			return err
		}
		_, err := fmt.Fprintf(file, "%x\n", sum.Sum(nil))
		return err
	})
}

// ParseSnapshot reads a snapshot file. It fails if the file is damaged, or has another schema or
// another prefix.
func ParseSnapshot(data []byte, prefix string) (*Snapshot, error) {
	body := data[:max(0, len(data)-hex.EncodedLen(sha256.Size)-len("\n"))]
	if string(data[len(body):]) != fmt.Sprintf("%x\n", sha256.Sum256(body)) {
		return nil, errors.New("checksum is wrong")
	}
	s := &Snapshot{Fingerprints: make(map[string]federation.Fingerprint)}
	header, entries, _ := bytes.Cut(body, []byte("\n"))
	if err := json.Unmarshal(header, &s.Header); err != nil {
		return nil, fmt.Errorf("header: %w", err)
	}
	if s.Schema != federation.Schema || s.Prefix != prefix {
		return nil, fmt.Errorf("found schema %d and prefix %q, allowed %d and %q", s.Schema, s.Prefix, federation.Schema, prefix)
	}
	for line := range bytes.Lines(entries) {
		fields := bytes.SplitN(bytes.TrimSpace(line), []byte(" "), 4)
		if len(fields) != 4 {
			return nil, errors.New("entry is malformed")
		}
		revision, err := strconv.ParseInt(string(fields[1]), 10, 64)
		fingerprint, hexErr := hex.AppendDecode(nil, fields[2])
		if err != nil || hexErr != nil || len(fingerprint) != len(federation.Fingerprint{}) {
			return nil, errors.New("entry has no revision or fingerprint")
		}
		s.Values = append(s.Values, &mvccpb.KeyValue{Key: fields[0], Value: fields[3], ModRevision: revision})
		s.Fingerprints[string(fields[0])] = federation.Fingerprint(fingerprint)
	}
	if len(s.Values) != s.Entries {
		return nil, fmt.Errorf("found %d entries, the header announces %d", len(s.Values), s.Entries)
	}
	return s, nil
}
