package rewrite

import (
	"os"
	"slices"
	"strings"
	"testing"
)

// named gives every variable its own name.
func named(i int) string { return variables[i].name }

func variableNames() (names []string) {
	for _, v := range variables {
		names = append(names, v.name)
	}
	return names
}

func TestVariablesAreNamed(t *testing.T) {
	for _, v := range variableNames() {
		parsed, err := parseValue("<${"+v+"}>", variables)
		if err != nil {
			t.Fatal(err)
		}
		if got := string(parsed.append(nil, named)); got != "<"+v+">" {
			t.Errorf("%s: %q", v, got)
		}
		_, err = parseValue("${"+v+"}", requestVariables)
		if ofAnswer := v == "instance" || v == "instance_zone"; (err != nil) != ofAnswer {
			t.Errorf("%s in a request: %v", v, err)
		}
	}
}

func TestConstant(t *testing.T) {
	for text, want := range map[string]bool{"plain": true, "5 $$": true, "${zone}": false, "a ${zone}": false} {
		parsed, err := parseValue(text, requestVariables)
		if err != nil {
			t.Fatal(err)
		}
		got, constant := parsed.constant()
		if constant != want || constant && got != strings.ReplaceAll(text, "$$", "$") {
			t.Errorf("%q: %q, %v", text, got, constant)
		}
	}
}

// FuzzValue: no panic; what is accepted comes out as os.Expand puts it, and is
// safe in a header whenever the variables are.
func FuzzValue(f *testing.F) {
	for _, text := range []string{"a", "${zone}", "$$", "$$${zone}$$", "${", "$}", "${}", "$1", "${zone}${edge}", "${zone"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		parsed, err := parseValue(text, variables)
		if err != nil {
			return
		}
		got := parsed.append(nil, named)
		want := os.Expand(strings.ReplaceAll(text, "$$", "${$}"), func(name string) string {
			if name == "$" {
				return "$"
			}
			if !slices.Contains(variableNames(), name) {
				t.Fatalf("%q is accepted with %q", text, name)
			}
			return name
		})
		if string(got) != want || !safe(string(got)) {
			t.Fatalf("%q: %q, want %q", text, got, want)
		}
	})
}

func TestSafe(t *testing.T) {
	for text, want := range map[string]bool{"": true, "a b\tc": true, "\xff": true, "a\r": false, "a\n": false, "\x00": false, "\x7f": false} {
		if safe(text) != want {
			t.Errorf("%q: %v", text, !want)
		}
	}
}
