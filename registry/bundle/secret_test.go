package bundle

import (
	"bytes"
	"encoding/base64"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func keysFrom(t testing.TB, text string) (Keys, error) {
	path := filepath.Join(t.TempDir(), "keys")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return ReadKeys(path)
}

// testKeys returns keys that each repeat one byte.
func testKeys(t testing.TB, fills ...byte) Keys {
	text := "# a comment\n"
	for _, fill := range fills {
		text += base64.StdEncoding.EncodeToString(bytes.Repeat([]byte{fill}, 32)) + "\n"
	}
	keys, err := keysFrom(t, text)
	if err != nil {
		t.Fatal(err)
	}
	return keys
}

func TestSecretOpensOnlyWithItsKeyNameAndTime(t *testing.T) {
	r, keys := newRig(t), testKeys(t, 1)
	sealed := Secret{Time: time.Now()}
	keys.Seal("a", "token", &sealed, "plaintext")
	_, err := r.PutSecret(t.Context(), "a", "token", sealed)
	r.must(err)
	if _, err := r.PutSecret(t.Context(), "a", "token", sealed); !errors.Is(err, ErrConflict) {
		t.Errorf("a write at an old revision: got %v, want a conflict", err)
	}
	stored := r.view().Workspace("a").Secrets["token"]
	if value, err := testKeys(t, 2, 1).Open("a", "token", stored); value != "plaintext" || bytes.Contains(stored.Data, []byte(value)) {
		t.Errorf("got %q and %v from %q", value, err, stored.Data)
	}
	_, err = testKeys(t, 2).Open("a", "token", stored)
	expectError(t, "another key", err, "does not have that key")
	_, err = keys.Open("a", "other", stored)
	expectError(t, "another name", err, "altered")
	_, err = keys.Open("b", "token", stored)
	expectError(t, "another workspace", err, "altered")
	sealed.Time = sealed.Time.Add(1)
	_, err = keys.Open("a", "token", sealed)
	expectError(t, "a later time", err, "altered")
	stored.Data[len(stored.Data)/2] ^= 1
	_, err = keys.Open("a", "token", stored)
	expectError(t, "one other bit", err, "altered")
}

func TestInvalidKeysAreNotQuoted(t *testing.T) {
	t.Parallel()
	for _, text := range []string{"", "# only a comment", "c2hvcnQ=", "c2hvcnQ!"} {
		if _, err := keysFrom(t, text); err == nil || strings.Contains(err.Error(), "c2hvcnQ") {
			t.Errorf("%q: got %v, want an error without the key", text, err)
		}
	}
}
