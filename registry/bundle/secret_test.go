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

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/grayfed/grayfed/federation"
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
	_, err := r.PutSecret(t.Context(), "a", "token", sealed, Unchecked)
	r.must(err)
	if _, err := r.PutSecret(t.Context(), "a", "token", sealed, Unchecked); !errors.Is(err, ErrConflict) {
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

// Values that were each checked against the other's old one must not both be written.
func TestSecretsAndPointerAreCheckedTogether(t *testing.T) {
	r := newRig(t)
	since, err := r.PutSecret(t.Context(), "a", "x", Secret{}, Unchecked)
	r.must(err)
	later, err := r.PutSecret(t.Context(), "a", "y", Secret{}, since)
	r.must(err)
	if _, err := r.PutSecret(t.Context(), "a", "z", Secret{}, since); !errors.Is(err, ErrConflict) {
		t.Errorf("a secret after another: %v", err)
	}
	g := &federation.Generation{Workspace: "a", Number: 1}
	if err := r.Commit(t.Context(), Since{later, since}, g, new(Bundle)); !errors.Is(err, ErrConflict) {
		t.Errorf("a pointer after a secret: %v", err)
	}
	r.must(r.Commit(t.Context(), Since{later, later}, g, new(Bundle)))
	if _, err := r.PutSecret(t.Context(), "a", "z", Secret{}, later); !errors.Is(err, ErrConflict) {
		t.Errorf("a secret after a pointer: %v", err)
	}
}

func TestTimesThatCannotBeSavedAreRejected(t *testing.T) {
	for at, valid := range map[string]bool{"2026-01-01T00:00:00+02:00": true, "2026-01-01T00:00:00+24:00": false, "9999-12-31T23:59:59Z": false} {
		value := []byte(`{"schema":1,"workspace":"a","generation":1,"state":"applied","time":"` + at + `"}`)
		_, err := decodeGeneration("a", value)
		if secret := decodeSecret(&mvccpb.KeyValue{Value: value}, federation.Fingerprint{}); (err == nil) != valid || (secret.Err == nil) != valid {
			t.Errorf("%s: %v, %v", at, err, secret.Err)
		}
	}
}
