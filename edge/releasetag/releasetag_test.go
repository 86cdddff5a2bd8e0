package releasetag

import (
	"encoding/base64"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/grayfed/grayfed/federation"
)

var (
	now  = time.Unix(1_800_000_000, 0)
	beta = &federation.Release{Name: "v2.beta", Owner: "shop"}
)

// writeKeys writes one key for each letter.
func writeKeys(t testing.TB, file, letters string) {
	t.Helper()
	text := "# keys\n\n"
	for _, letter := range letters {
		text += base64.StdEncoding.EncodeToString([]byte(strings.Repeat(string(letter), 32))) + "\r\n"
	}
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

func newKeys(t testing.TB, letters, federation string) *Keys {
	t.Helper()
	file := filepath.Join(t.TempDir(), "keys")
	writeKeys(t, file, letters)
	keys, err := NewKeys(Options{File: file, Federation: federation})
	if err != nil {
		t.Fatal(err)
	}
	return keys
}

// Edges of two versions must agree. The value was computed with Python's hmac module.
func TestSignatureIsStable(t *testing.T) {
	tag, err := newKeys(t, "a", "prod").Sign(beta, now)
	if want := "v2.beta,signed.1800000000.f00cc16cfad9acfa47c2f7a7501d5032"; tag.Header() != want || err != nil {
		t.Errorf("got %s, %v, want %s", tag.Header(), err, want)
	}
	if parsed, ok := ParseToken(tag.Token()); parsed != tag || !ok || !tag.Expires().Equal(now) || !federation.ValidName(tag.Signature) {
		t.Errorf("%s is parsed as %+v, %t", tag.Token(), parsed, ok)
	}
}

func TestWhatASignatureProves(t *testing.T) {
	keys := newKeys(t, "a", "prod")
	tag, _ := keys.Sign(beta, now.Add(time.Hour))
	for signature, valid := range map[string]Result{tag.Signature: ValidTester, keys.For(beta).Decision(now): ValidDecision} {
		for name, c := range map[string]struct {
			signer *Signer
			after  time.Duration
			want   Result
		}{
			"on another edge":        {newKeys(t, "a", "prod").For(beta), DefaultDecisionTTL, valid},
			"with a new first key":   {newKeys(t, "ba", "prod").For(beta), 0, valid},
			"when it has expired":    {keys.For(beta), time.Hour, Expired},
			"without its key":        {newKeys(t, "b", "prod").For(beta), 0, Invalid},
			"in another federation":  {newKeys(t, "a", "staging").For(beta), 0, Invalid},
			"for another release":    {keys.For(&federation.Release{Name: "v2", Owner: "shop"}), 0, Invalid},
			"for another workspace":  {keys.For(&federation.Release{Name: beta.Name, Owner: "blog"}), 0, Invalid},
			"on an edge without key": {new(Keys).For(beta), 0, NoKey},
		} {
			for range 2 { // the second answer may come from the cache
				if got := c.signer.Verify(signature, now.Add(c.after)); got != c.want {
					t.Errorf("%s %s: got %d, want %d", signature, name, got, c.want)
				}
			}
		}
	}
	signer := keys.For(beta)
	if got := signer.Verify(signer.Decision(now), now.Add(DefaultDecisionTTL+decisionStep*time.Second)); got != Expired {
		t.Errorf("a late decision: got %d", got)
	}
	if _, err := new(Keys).Sign(beta, now); !errors.Is(err, ErrNoKey) || new(Keys).For(beta).Decision(now) != "" {
		t.Errorf("without a key: %v", err)
	}
}

func TestRotationEmptiesTheCache(t *testing.T) {
	keys := newKeys(t, "a", "")
	signer := keys.For(beta)
	old := signer.Decision(now)
	for _, step := range []struct {
		letters string
		want    Result
		signs   bool // with the old key
	}{{"ab", ValidDecision, true}, {"", ValidDecision, true}, {"b", Invalid, false}, {"ba", ValidDecision, false}} {
		writeKeys(t, keys.opts.File, step.letters)
		keys.Reload()
		if got := signer.Verify(old, now); got != step.want || (signer.Decision(now) == old) != step.signs {
			t.Errorf("with keys %q: got %d and %s", step.letters, got, signer.Decision(now))
		}
	}
}

func TestInvalidKeyFiles(t *testing.T) {
	file := filepath.Join(t.TempDir(), "keys")
	for text, want := range map[string]string{"": "found 0 keys", "\nc2hvcnQ=": "keys:2: found no key", "top secret, but not base64": "keys:1: found no key"} {
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := NewKeys(Options{File: file}); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "top secret") {
			t.Errorf("%q: got %v, want %s", text, err, want)
		}
	}
}

// An edge derives the keys from gossip.key_file by default. It would not start if it could not read that.
func TestKeysInEveryFormThatGossipReads(t *testing.T) {
	file := filepath.Join(t.TempDir(), "keys")
	for _, line := range []string{"+/8AAAAAAAAAAAAAAAAAAA==", "+/8AAAAAAAAAAAAAAAAAAA", "-_8AAAAAAAAAAAAAAAAAAA==", "-_8AAAAAAAAAAAAAAAAAAA", "fbff0000000000000000000000000000"} {
		if err := os.WriteFile(file, []byte(line), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := NewKeys(Options{File: file}); err != nil {
			t.Errorf("%s: %v", line, err)
		}
	}
}

func TestLink(t *testing.T) {
	for page, want := range map[string]string{
		"https://app.test":                           "https://app.test/?grayfed-tag=T",
		"http://app.test/a%2Fb?grayfed-tag=x&b=1#id": "http://app.test/a%2Fb?b=1&grayfed-tag=T#id",
		"app.test/page":                              "", "javascript:alert(1)": "", "https://ann:secret@app.test/": "",
	} {
		if got, err := Link(page, "T"); got != want || (err == nil) != (want != "") {
			t.Errorf("%s: got %q, %v, want %q", page, got, err, want)
		}
	}
}

// A signature has only one spelling.
func FuzzVerify(f *testing.F) {
	keys := newKeys(f, "ab", "")
	signer := keys.For(beta)
	tag, _ := keys.Sign(beta, now.Add(time.Hour))
	decision := signer.Decision(now)
	for _, seed := range []string{tag.Signature, decision, tag.Token(), strings.ToUpper(decision), kindDecision + tag.Signature[len(kindTester):], "a=1&grayfed-tag=off"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if got := signer.Verify(text, now); got != Invalid && text != tag.Signature && text != decision {
			t.Errorf("%q: got %d", text, got)
		}
		if parsed, ok := ParseToken(text); ok && parsed.Token() != text {
			t.Errorf("%q is parsed as %+v", text, parsed)
		}
		_, rest, _ := CutParameter(text)
		if _, _, found := CutParameter(rest); found {
			t.Errorf("%q still has the parameter in %q", text, rest)
		}
	})
}
