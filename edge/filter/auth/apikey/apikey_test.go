package apikey

import (
	"flag"
	"fmt"
	"net/url"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/filter/auth"
	. "github.com/grayfed/grayfed/edge/filter/auth/methodtest"
)

func hashOf(key string) string { return fmt.Sprintf("sha256:%x", auth.DigestOf(key)) }

const good = "k3y+of/acme="

func options() Options {
	return Options{Header: "X-API-Key", Bearer: true, Query: "api_key", Keys: []Key{
		{Name: "acme", Hash: hashOf(good), Subject: "42", Scopes: []string{"a", "b"}, Claims: map[string]string{"plan": "pro"}},
		{Name: "old", Hash: hashOf("expired"), Expires: "1999-01-01T00:00:00Z"},
	}}
}

func TestKeyReachesNeitherUpstreamNorLog(t *testing.T) {
	route := Any(options())
	route.Authenticators[0].ClaimsToHeaders = map[string]string{"plan": "X-Plan", "api_key": "X-Key-Name"}
	rig := NewRig(t, route)
	for _, c := range [][]string{
		{"/?a=1&b", "x-api-key: " + good},
		{"/?a=1&b", "Authorization: bearer " + good},
		{"/?a=1&b", "X-API-Key: " + good, "Authorization: Bearer unchecked"},
		{"/?a=1&api_key=" + good + "&b"},
		{"/?api%5Fkey=" + url.QueryEscape(good) + "&a=1&b"},
	} {
		got := rig.Ask("GET", c[0], c[1:]...)
		got.Expect(t, 200, "")
		Expect(t, got.Text, "Target: /?a=1&b", "X-User-ID: 42", "X-Scopes: a b", "X-Plan: pro", "X-Key-Name: acme", "X-API-Key: ", "Authorization: ")
	}
	rig.Ask("GET", "/last?api_key=k3y-with-a-typo").Expect(t, 401, "")
	Logged(rig, "/last")
	if log := rig.Log.String(); strings.Contains(log, "k3y") || !strings.Contains(log, "a=1") {
		t.Errorf("the log has a key, or no queries:\n%s", log)
	}
}

type refuseAll struct{}

func (f refuseAll) Compile(filter.Route, []filter.Filter) (filter.Filter, error) { return f, nil }
func (refuseAll) Request(*filter.Request) *filter.LocalReply                     { return &filter.LocalReply{Status: 403} }

func TestKeyIsNotLoggedIfAnEarlierFilterReplies(t *testing.T) {
	rig := NewRig(t, refuseAll{}, Any(options()))
	rig.Ask("GET", "/?api_key="+good+"&rest").Expect(t, 403, "")
	Logged(rig, `"query":"rest"`)
}

func TestRefusals(t *testing.T) {
	rig := NewRig(t, Any(options()))
	for status, cases := range map[int][][]string{
		401: {{"/"}, {"/", "X-API-Key: "}, {"/", "X-API-Key: wrong"}, {"/", "X-API-Key: expired"}, {"/", "X-API-Key: " + hashOf(good)}, {"/", "X_API_Key: " + good}},
		400: {{"/", "X-API-Key: " + good, "X_API_KEY: x"}, {"/?api_key=x", "X-API-Key: " + good}, {"/?api_key=" + good + "&api_key=x"}},
	} {
		for _, c := range cases {
			rig.Ask("GET", c[0], c[1:]...).Expect(t, status, "")
		}
	}
	Logged(rig, "the key old has expired")

	rig = NewRig(t, Any(Options{Header: "X-API-Key", Keys: options().Keys}))
	rig.Ask("GET", "/?api_key="+good).Expect(t, 401, "")
	rig.Ask("GET", "/", "Authorization: Bearer "+good).Expect(t, 401, "")
}

func TestKeyExpiresWhileInUse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		key, entry, _ := Generate(Key{Name: "trial", Expires: time.Now().Add(time.Hour).Format(time.RFC3339)})
		m, r := Build(t, Options{Header: "Key", Keys: []Key{entry}}), Request("", "Key: "+key)
		for _, want := range []auth.Outcome{auth.Accepted, auth.Invalid} {
			if got := m.Authenticate(r); got.Outcome != want {
				t.Errorf("got %+v, want %v", got, want)
			}
			time.Sleep(time.Hour)
		}
	})
}

func TestInvalidSettings(t *testing.T) {
	line := func(more string) string { return `{"name":"a","hash":"` + hashOf("a") + `"` + more + "}\n" }
	for file, want := range map[string]string{
		"# comment\n\ns3cret\n":                  "line 3",
		`{"name":"a","hash":"s3cret"}`:           "an invalid hash in line 1",
		line("") + line(""):                      "earlier key in line 2",
		line(`,"expire":"2000-01-01T00:00:00Z"`): "something else",
		line(`}{"name":"b"`):                     "something else",
		line(`,"expires":"tomorrow"`):            "an invalid time",
		line(`,"scopes":["a b"]`):                "an invalid scope",
		line(`,"claims":{"sub":"root"}`):         "the claim sub",
	} {
		if err := Rejected(t, Options{Header: "Key", File: Secret(file)}, want); strings.Contains(err, "s3cret") {
			t.Errorf("%s quotes the file", err)
		}
	}
	Rejected(t, Options{Header: "Key"}, "no keys")
	Rejected(t, Options{Header: "Authorization"}, "set bearer")
}

var fileKeys = flag.Int("keys", 2000, "number of keys in the large file; try 100000")

func TestLargeFileAndNoAllocation(t *testing.T) {
	keys := *fileKeys
	var file strings.Builder
	keyOf := func(i int) string { return fmt.Sprintf("gfk_%064d", i) }
	for i := range keys {
		fmt.Fprintf(&file, `{"name":"client-%d","hash":%q,"scopes":["read"]}`+"\n", i, hashOf(keyOf(i)))
	}
	heap := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	o := Options{Header: "Key", Query: "key", File: Secret(file.String())}
	before, began := heap(), time.Now()
	m := Build(t, o)
	t.Logf("%d keys: a file of %d MB, read in %v, into %d MB", keys, file.Len()/1e6, time.Since(began), (heap()-before)/1e6)
	byHeader, byQuery := Request("", "Key: "+keyOf(keys-1)), Request("")
	query, last := "a=1&key=%67"+keyOf(keys - 1)[1:], fmt.Sprint("client-", keys-1)
	for _, r := range []*filter.Request{byHeader, byQuery} {
		allocations := testing.AllocsPerRun(100, func() {
			byQuery.Request.Query, r.Text = query, r.Text[:0]
			if got := m.Authenticate(r); got.Identity.Claim("sub") != last {
				t.Fatalf("got %+v", got)
			}
			auth.RemoveParameter(r, "key")
		})
		if allocations > 0 {
			t.Errorf("%v allocations per request", allocations)
		}
	}
	runtime.KeepAlive(o)
}

// FuzzQuery compares with net/url: an upstream finds all parameters but the key.
func FuzzQuery(f *testing.F) {
	f.Add("a=1&api_key=x&%61pi_key&b=%zz&&c")
	m := Build(f, options())
	f.Fuzz(func(t *testing.T, query string) {
		r := Request("")
		r.Request.Query = query
		if m.Authenticate(r).Outcome == auth.Accepted && !strings.Contains(query, "%") && !strings.Contains(query, good) {
			t.Error("accepted without the key")
		}
		auth.RemoveParameter(r, "api_key")
		want, _ := url.ParseQuery(query)
		want.Del("api_key")
		if got, _ := url.ParseQuery(r.Request.Query); got.Encode() != want.Encode() {
			t.Errorf("%q became %q", query, r.Request.Query)
		}
	})
}
