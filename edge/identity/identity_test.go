package identity

import (
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"
)

func members(n int) string {
	var b strings.Builder
	for i := range n {
		fmt.Fprintf(&b, `"m%d":%d,`, i, i)
	}
	return b.String()
}

func nested(depth int) string {
	return `{"a":` + strings.Repeat("[", depth-1) + strings.Repeat("]", depth-1) + "}"
}

// texts are inputs by the error that they get.
func texts() map[error][]string {
	return map[error][]string{
		nil: {
			`{}`, " {\t\"a\" :\r\n1 } ", `{"":""}`, `{"a":1,"A":2}`, `{"a":{"a":1},"b":{"a":1}}`, `{"a":[{"b":1},{"b":1}]}`,
			`{"a":[-0,0.5,1e9,1E-2,-1.5e+3,1e999,true,false,null]}`, `{"é\u00e9":"\"\\\/\b\f\n\r\t\u0000\ud83d\ude00\ufffd"}`,
			`{"a":",,,,,,,,,,,,,,,,{["}`, nested(MaxDepth), "{" + members(MaxValues-2) + `"z":0}`,
		},
		ErrSyntax: {
			``, ` `, `null`, `[]`, `"a"`, `1`, `{`, `}`, `{}{}`, `{} x`, "{}\x00", "\ufeff{}", `{,}`, `{"a"}`, `{"a":}`, `{"a":1,}`, `{a:1}`,
			`{'a':1}`, `{"a":1 "b":2}`, `{"a":[1,]}`, `{"a":[1}`, `{"a":1]`, `{"a":1}//`, `{/**/}`, "{\f}", `{"a":01}`, `{"a":+1}`, `{"a":1.}`,
			`{"a":.5}`, `{"a":1e}`, `{"a":-}`, `{"a":0x1}`, `{"a":NaN}`, `{"a":True}`, `{"a":nul}`, `{"a":"`, `{"a":"\`, `{"a":"\x"}`, `{"a":"\u12"}`,
			`{"a":"\u+123"}`, `{"a":"\u1_23"}`, "{\"a\":\"\n\"}", "{\"a\":\"\\n\n\"}", "{\"a\":\"\xff\"}", "{\"\xc0\xaf\":1}", "{\"a\":\"\xed\xa0\x80\"}",
			`{"a":"\ud800"}`, `{"a":"\udc00"}`, `{"a":"\ud800\u0041"}`, `{"a":"\ud800\n"}`, `{"a":"\udc00\ud800"}`,
		},
		ErrDuplicate: {
			`{"a":1,"a":1}`, `{"":1,"":2}`, `{"a":1,"\u0061":2}`, `{"\/":1,"\u002F":2}`, `{"😀":1,"\ud83d\ude00":2}`, `{"a":{"x":1},"b":2,"a":3}`,
			`{"a":[{"b":{"c":1,"c":2}}]}`, "{" + members(fewMembers-1) + `"m0":0}`, "{" + members(fewMembers) + `"m0":0}`, "{" + members(500) + `"\u006d400":0}`,
		},
		ErrTooDeep:  {nested(MaxDepth + 1), strings.Repeat(`{"a":`, 10000)},
		ErrTooLarge: {`{"a":"` + strings.Repeat("x", MaxBytes) + `"}`, "{" + members(MaxValues-1) + `"z":0}`},
	}
}

func TestParse(t *testing.T) {
	for want, texts := range texts() {
		for _, text := range texts {
			if _, err := Parse(text); !errors.Is(err, want) {
				t.Errorf("%.80q: got %v, want %v", text, err, want)
			}
		}
	}
}

const example = `{"sub":"al\u0069ce","n":1.50,"ok":true,"none":null,"empty":"","list":[],"groups":["a","b c",3,["d"]],` +
	`"realm":{"roles":["admin"],"x.y":{"z":"deep"}},"https://example.com/plan":{"name":"pro"},"a.b":"flat","a":{"b":"nested"},"scp":["r w","x"]}`

func TestClaims(t *testing.T) {
	id, err := Parse(example)
	if err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]string{
		"sub": "alice", "n": "1.50", "ok": "true", "none": "", "list": "[]", "realm.roles": `["admin"]`, "realm.x.y.z": "deep", "a.b": "flat",
		"https://example.com/plan.name": "pro", "roles": "", "Sub": "", "sub.x": "", "groups.": "", "groups.0": "", "": "", ".": "", "realm.": "",
	} {
		if got := id.Claim(path); got != want {
			t.Errorf("Claim(%q) = %q, want %q", path, got, want)
		}
	}
	for pair, want := range map[[2]string]bool{
		{"sub", "alice"}: true, {"sub", "ali"}: false, {"groups", "b c"}: true, {"groups", "b"}: false, {"groups", "3"}: true, {"groups", "d"}: false,
		{"realm.roles", "admin"}: true, {"realm", "admin"}: false, {"empty", ""}: false, {"none", "null"}: false, {"list", "[]"}: false,
	} {
		if id.Has(pair[0], pair[1]) != want {
			t.Errorf("Has(%q) is not %v", pair, want)
		}
	}
	if got := slices.Collect(id.Scopes); !slices.Equal(got, []string{"r", "w", "x"}) {
		t.Errorf("scopes %q", got)
	}
	if n := testing.AllocsPerRun(10, func() {
		_, _ = id.Claim("realm.x.y.z"), id.Has("groups", "3")
		id.Scopes(func(string) bool { return true })
		id.Values("groups", func(string) bool { return true })
	}); n != 0 {
		t.Errorf("%v allocations", n)
	}
}

func TestSubjectAndScopeOfAnyLength(t *testing.T) {
	for n := range 2 * len(Identity{}.near) {
		subject := strings.Repeat("u", n)
		id, _ := New(map[string]any{"sub": subject, "scope": " a  b", "scp": "c"})
		if scopes := slices.Collect(id.Scopes); id.Claim("sub") != subject || !slices.Equal(scopes, []string{"a", "b"}) {
			t.Errorf("got %q and %q", id.Claim("sub"), scopes)
		}
	}
}

func TestJoin(t *testing.T) {
	first, _ := Parse(`{"sub":"f\u0069rst","plan":null}`)
	second, _ := New(map[string]any{"sub": "second", "plan": "pro"})
	var joined Identity
	joined.Join([]*Identity{nil, new(Identity), first, second})
	if joined.Claim("sub") != "first" || !joined.Has("plan", "pro") || joined.Claim("other") != "" || joined.Map()["sub"] != "first" {
		t.Errorf("got %v", joined.Map())
	}
}

// tree returns a value with the types of a json.Decoder that uses numbers.
func tree(v Value) any {
	switch v.Kind() {
	case Object:
		object, nodes := map[string]any{}, v.of.nodes
		for i := v.index + 1; i < int(nodes[v.index].next); i = int(nodes[i].next) {
			name := v.of.read(nodes[i].name)
			object[name] = tree(v.member(name))
		}
		return object
	case Array:
		array := []any{}
		for item := range v.Items() {
			array = append(array, tree(item))
		}
		return array
	case String:
		return v.Text()
	case Number:
		return json.Number(v.Text())
	case Bool:
		return v.Text() == "true"
	default:
		return nil
	}
}

// hasDuplicate reads one value of valid JSON.
func hasDuplicate(d *json.Decoder) (found bool) {
	token, _ := d.Token()
	if token != json.Delim('{') && token != json.Delim('[') {
		return false
	}
	for seen := map[any]bool{}; d.More(); {
		if token == json.Delim('{') {
			name, _ := d.Token()
			found, seen[name] = found || seen[name], true
		}
		found = hasDuplicate(d) || found
	}
	_, _ = d.Token()
	return found
}

// FuzzParse compares Parse with encoding/json: it reads the same values, and refuses more only for
// the reasons that it documents.
func FuzzParse(f *testing.F) {
	f.Add(example)
	for _, texts := range texts() {
		for _, text := range texts {
			f.Add(text[:min(len(text), 1000)])
		}
	}
	surrogate := regexp.MustCompile(`\\u[dD][89a-fA-F]`)
	f.Fuzz(func(t *testing.T, text string) {
		decoder := func() *json.Decoder {
			d := json.NewDecoder(strings.NewReader(text))
			d.UseNumber()
			return d
		}
		var want map[string]any
		valid := json.Valid([]byte(text)) && utf8.ValidString(text) && decoder().Decode(&want) == nil && want != nil
		id, err := Parse(text)
		switch {
		case !valid:
			if err == nil {
				t.Fatal("accepted invalid JSON")
			}
		case err == nil:
			if got := tree(Value{of: id}); hasDuplicate(decoder()) || !reflect.DeepEqual(got, want) {
				t.Fatalf("got %v, want %v without duplicates", got, want)
			}
		case errors.Is(err, ErrDuplicate) && hasDuplicate(decoder()):
		case errors.Is(err, ErrSyntax) && surrogate.MatchString(text):
		case errors.Is(err, ErrTooDeep) && strings.Count(text, "[")+strings.Count(text, "{") > MaxDepth:
		case errors.Is(err, ErrTooLarge) && len(text) > MaxValues:
		default:
			t.Fatalf("refused valid JSON: %v", err)
		}
	})
}
