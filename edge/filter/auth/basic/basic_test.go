package basic

import (
	"encoding/base64"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/crypto/bcrypt"

	"github.com/grayfed/grayfed/edge/filter/auth"
	. "github.com/grayfed/grayfed/edge/filter/auth/methodtest"
)

func entry(name, password string, cost int) string {
	hash, _ := bcrypt.GenerateFromPassword([]byte(password), cost)
	return name + ":" + strings.Replace(string(hash), "$2a$", "$2y$", 1) // as htpasswd writes it
}

func header(credentials string) string {
	return "Authorization: Basic " + base64.StdEncoding.EncodeToString([]byte(credentials))
}

func TestOnlyRightPasswordsPass(t *testing.T) {
	long := strings.Repeat("x", maxPassword)
	o := Options{Users: []string{entry("ada", "open: sésame", 5)}, File: Secret("# staff\r\n" + entry("bob", long, 5) + ":comment\r\n")}
	rig := NewRig(t, Any(o))
	for range 2 { // the second time from the cache
		Expect(t, rig.Ask("GET", "/", header("ada:open: sésame")).Text, "X-User-ID: ada", "Authorization: ")
		Expect(t, rig.Ask("GET", "/", header("bob:"+long+"ignored")).Text, "X-User-ID: bob")
		for _, wrong := range []string{"ada:", "ada", "ada:open", "Ada:open: sésame", "bob:open: sésame", "ada:open: sésame\x00open: sésame",
			"eve:open: sésame", "eve:" + long, "ada:" + strings.Repeat("x", 2000)} {
			rig.Ask("GET", "/", header(wrong)).Expect(t, 401, "invalid-credentials")
		}
	}
	rig.Ask("GET", "/", header("ada:open: sésame")+"!").Expect(t, 401, "")
	rig.Ask("GET", "/", header("ada:open: sésame"), header("root:")).Expect(t, 400, "")
	if got := rig.Ask("GET", "/").Header.Get("WWW-Authenticate"); !strings.HasPrefix(got, `Basic realm="m0"`) {
		t.Errorf("the challenge is %q", got)
	}
	Logged(rig, "the password of ada is wrong")

	o.ForwardPassword = true
	Expect(t, NewRig(t, Any(o)).Ask("GET", "/", header("bob:"+long)).Text, header("bob:"+long))
}

func TestExplainIsNoOracle(t *testing.T) {
	m := Build(t, Options{Users: []string{entry("ada", "right", 5)}})
	for _, credentials := range []string{"ada:right", "ada:wrong", "eve:wrong"} {
		r := Request("192.0.2.1", header(credentials))
		if r.DryRun = true; m.Authenticate(r).Outcome != auth.Accepted {
			t.Errorf("explain tells that %s is wrong", credentials)
		}
	}
}

func TestUnknownUsersCostWhatKnownOnesCost(t *testing.T) {
	m := Build(t, Options{Users: []string{entry("ada", "a", 5), entry("bob", "b", 6)}}).(*method)
	var costs []int
	m.compare = func(hash, _ []byte) error {
		cost, _ := bcrypt.Cost(hash)
		costs = append(costs, cost)
		return nil // even the decoy's password admits nobody
	}
	seen := make(map[int]bool)
	for i := range 64 {
		costs = nil
		for range 2 {
			if got := m.Authenticate(Request("", header(fmt.Sprint("eve", i, ":a")))); got.Outcome != auth.Invalid {
				t.Fatalf("got %+v", got)
			}
		}
		if len(costs) != 2 || costs[0] != costs[1] {
			t.Fatalf("two tries had the costs %v", costs)
		}
		seen[costs[0]] = true
	}
	if len(seen) != 2 {
		t.Errorf("unknown users have only the costs %v", seen)
	}
}

func TestFloodLocksNobodyOutEvenAfterAReload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		env, ada := Env(), entry("ada", "a", 5)
		build := func(users ...string) *method {
			m, _ := Options{Users: users}.Build(env)
			return m.(*method)
		}
		expect := func(m *method, credentials string, want auth.Outcome) {
			t.Helper()
			if got := m.Authenticate(Request("192.0.2.1", header(credentials))); got.Outcome != want {
				t.Errorf("%s: got %+v, want %v", credentials, got, want)
			}
		}
		m := build(ada)
		expect(m, "ada:a", auth.Accepted)

		var running atomic.Int32
		end := make(chan struct{})
		m.queue, m.compare = auth.NewQueue(2), func(_, _ []byte) error { running.Add(1); <-end; return bcrypt.ErrMismatchedHashAndPassword }
		for i := range 200 {
			go m.Authenticate(Request(fmt.Sprint("192.0.2.", i), header(fmt.Sprint("ada:", i))))
		}
		synctest.Wait()
		if running.Load() != 2 {
			t.Errorf("%d checks run at once", running.Load())
		}
		expect(m, "ada:a", auth.Accepted)
		expect(build(ada, entry("bob", "b", 5)), "ada:a", auth.Accepted)
		expect(m, "ada:guess", auth.Unavailable)
		close(end)
		time.Sleep(timeout)

		expect(build(entry("ada", "changed", 5)), "ada:a", auth.Invalid)
		expect(build("bob"+ada[3:]), "ada:a", auth.Invalid)
	})
}

func TestKnownPasswordDoesNotAllocate(t *testing.T) {
	m, r := Build(t, Options{Users: []string{entry("ada", "a", 5)}}), Request("", header("ada:a"))
	if n := testing.AllocsPerRun(20, func() { r.Text = r.Text[:0]; m.Authenticate(r) }); n > 0 {
		t.Errorf("%v allocations per request", n)
	}
}

func TestWeakHashesAreRejected(t *testing.T) {
	ada := entry("ada", "a", 5)
	for file, want := range map[string]string{
		"ada:s3cret": "no bcrypt hash in line 1", "s3cret": "no bcrypt", "ada:$apr1$s3cret$abcdefghijklmnopqrstuv": "too weak",
		"ada:{SHA}s3cret": "too weak", ada[:len(ada)-1]: "no bcrypt", ada[3:]: "invalid name", ada + "\n" + ada: "earlier user in line 2",
		strings.Replace(ada, "$05$", "$04$", 1): "cost of 04", strings.Replace(ada, "$05$", "$31$", 1): "cost of 31",
	} {
		if err := Rejected(t, Options{File: Secret(file)}, want); strings.Contains(err, "s3cret") {
			t.Errorf("%s quotes the file", err)
		}
	}
	Rejected(t, Options{}, "no users")
}

func FuzzDecode(f *testing.F) {
	f.Add("YWRhOmE=")
	f.Fuzz(func(t *testing.T, encoded string) {
		name, password, ok := decode(Request(""), encoded)
		if want, err := base64.StdEncoding.DecodeString(encoded); ok && (err != nil || !strings.HasPrefix(string(want), name+":"+password)) {
			t.Errorf("%q became %q and %q", encoded, name, password)
		}
	})
}
