package fault

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/grayfed/grayfed/edge/api"
)

// Flaws returns the defects that a bad configuration can have: it is not YAML, it has an
// unknown field, or it is invalid as a whole because two routes have the same name.
func Flaws() []string { return []string{"syntax", "unknown-field", "invalid"} }

// flawed returns the text that a flaw appends to the documents.
func flawed(flaw string) string {
	switch flaw {
	case "syntax":
		return "apiVersion: grayfed/v1\nkind: Service\nmetadata: { name: [\n"
	case "unknown-field":
		return "apiVersion: grayfed/v1\nkind: Service\nmetadata: { name: drill-bad-configuration }\nspec: { no-such-field: 1 }\n"
	default:
		const route = "apiVersion: grayfed/v1\nkind: Route\nmetadata: { name: drill-bad-configuration }\n" +
			"spec: { path: \"/drill-bad-configuration\", upstream: \"http://127.0.0.1:9\" }\n"
		return route + "---\n" + route
	}
}

// newBadConfiguration appends documents that edges must reject to the files they watch.
func newBadConfiguration(b *builder) *plan {
	zones, files := zoneFiles(b, "documents file", Documents.Documents)
	rejected := func(status *api.Federation) error {
		if status.Documents.Error == "" {
			return errors.New("the edge has not rejected the documents")
		}
		return nil
	}
	corrupt := func(_ context.Context, u *undo, file string) error {
		before, err := os.ReadFile(file)
		if err != nil {
			return err
		}
		return swapFile(u, file, append(before, "\n---\n"+flawed(b.Flaw)...))
	}
	name := fmt.Sprintf("push bad configuration (%s) to %s", b.Flaw, list(zones))
	return &plan{name: name, do: injectEach(files, corrupt), effect: b.checkEdges(zones, rejected)}
}

// newClockJump shifts the wall clock of edges through their clock files. Other processes
// are not affected.
func newClockJump(b *builder) *plan {
	zones, files := zoneFiles(b, "clock file", Clocks.ClockFile)
	shift := func(_ context.Context, u *undo, file string) error {
		return swapFile(u, file, []byte(b.Jump.String()+"\n"))
	}
	return &plan{name: fmt.Sprintf("shift the clock of %s by %+v", list(zones), b.Jump), do: injectEach(files, shift)}
}

// zoneFiles returns the spec's zones and their files. Zones may share a file.
func zoneFiles[T any](b *builder, what string, fileOf func(T, string) string) (zones, files []string) {
	target, zones := need[T](b, what), b.zones()
	for _, zone := range zones {
		if file := fileOf(target, zone); file == "" {
			b.fail("%w: zone %s has no %s", ErrUnsupported, zone, what)
		} else if !slices.Contains(files, file) {
			files = append(files, file)
		}
	}
	return zones, files
}

// swapFile replaces a file's content atomically. Its undo step restores the bytes and the
// mode, or removes a file that did not exist.
func swapFile(u *undo, path string, content []byte) error {
	before, mode, err := readFile(path)
	if err != nil {
		return err
	}
	u.push("restore "+path, func(context.Context) error {
		now, _, err := readFile(path)
		switch {
		case err != nil:
			return err
		case bytes.Equal(now, before) && (now == nil) == (before == nil):
			return nil
		case !bytes.Equal(now, content):
			return errors.New("somebody else changed the file during the drill, so it was not restored")
		case before == nil:
			return os.Remove(path)
		}
		return replaceFile(path, before, mode)
	})
	return replaceFile(path, content, mode)
}

// readFile returns nil for a file that does not exist.
func readFile(path string) ([]byte, fs.FileMode, error) {
	info, err := os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, 0o644, nil
	}
	if err != nil {
		return nil, 0, err
	}
	content, err := os.ReadFile(path)
	return content, info.Mode().Perm(), err
}

// replaceFile replaces a file atomically: it writes a hidden file and renames that.
func replaceFile(path string, content []byte, mode fs.FileMode) (err error) {
	file, err := os.CreateTemp(filepath.Dir(path), ".drill-*")
	if err != nil {
		return fmt.Errorf("replace %s: %w", path, err)
	}
	defer func() {
		if err != nil {
			err = errors.Join(fmt.Errorf("replace %s: %w", path, err), os.Remove(file.Name()))
		}
	}()
	_, err = file.Write(content)
	if err = errors.Join(err, file.Chmod(mode), file.Close()); err != nil {
		return err
	}
	return os.Rename(file.Name(), path)
}
