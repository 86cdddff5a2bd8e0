package federation

import (
	"errors"
	"io"
	"os"
	"path/filepath"
)

// ReplaceFile atomically replaces the file at path with the output of write. After a crash, a
// power loss or an error, the file has either the old or the new content. A nil result means
// that the new content is on disk. Only this process's user may read the file.
func ReplaceFile(path string, write func(io.Writer) error) error {
	folder := filepath.Dir(path)
	file, err := os.CreateTemp(folder, filepath.Base(path)+".*")
	if err != nil {
		return err
	}
	if err = errors.Join(write(file), file.Sync(), file.Close()); err == nil {
		err = os.Rename(file.Name(), path)
	}
	if err != nil {
		return errors.Join(err, os.Remove(file.Name()))
	}
	return syncFolder(folder)
}

// syncFolder flushes a folder's entries to disk.
func syncFolder(path string) error {
	folder, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(folder.Sync(), folder.Close())
}
