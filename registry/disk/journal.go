package disk

import (
	"io"
	"os"

	"github.com/grayfed/grayfed/federation"
)

// Journal is a file that lines are appended to, and that is rewritten from time to time.
type Journal struct {
	Path          string // "": nothing is written
	file          *os.File
	size, initial int // now, and when it was last replaced
}

// NeedsRewrite reports whether the next Write has to be a whole one: the file has grown long, was
// never written, or the last Write failed.
func (j *Journal) NeedsRewrite() bool { return j.file == nil || j.size > 2*j.initial+1<<20 }

// Write appends lines and syncs them. If whole is set, they replace the content atomically.
func (j *Journal) Write(lines []byte, whole bool) (err error) {
	if j.Path == "" {
		return nil
	}
	if whole {
		j.Close()
		if err := federation.ReplaceFile(j.Path, func(file io.Writer) error { _, err := file.Write(lines); return err }); err != nil {
			return err
		}
		j.size, j.initial = len(lines), len(lines)
		j.file, err = os.OpenFile(j.Path, os.O_APPEND|os.O_WRONLY, 0)
		return err
	}
	j.size += len(lines)
	if _, err = j.file.Write(lines); err == nil {
		err = j.file.Sync()
	}
	if err != nil {
		j.Close()
	}
	return err
}

// Close closes the file.
func (j *Journal) Close() {
	if j.file != nil {
		_ = j.file.Close() // every successful Write has synced it
		j.file = nil
	}
}
