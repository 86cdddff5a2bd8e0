package auth

import (
	"strings"
	"testing"

	"github.com/google/cel-go/common/types"
)

// The programs have no cost limit, so only the check before the call can refuse.
func TestLargeArgumentsAreNotCompared(t *testing.T) {
	env, err := environment()
	if err != nil {
		t.Fatal(err)
	}
	for _, expression := range []string{
		"sets.contains(scopes, scopes)", "sets.intersects(claims.list, scopes)", "sets.equivalent(claims.list, claims.list)",
		"request.path.indexOf(request.path) == 0", "claims.text.indexOf(claims.text, 0) == 0",
		"claims.text.lastIndexOf(claims.text) == 0", "request.path.lastIndexOf(request.path, 0) == 0",
	} {
		ast, issues := env.Compile(expression)
		if issues.Err() != nil {
			t.Fatal(issues.Err())
		}
		program, err := env.Program(ast)
		if err != nil {
			t.Fatal(err)
		}
		for size, passes := range map[int]bool{100: true, 2000: false} {
			text := strings.Repeat("a", size)
			list := strings.Split(text, "")
			got, _, err := program.Eval(map[string]any{"scopes": list, "request.path": text, "claims": map[string]any{"list": list, "text": text}})
			if (got == types.True) != passes {
				t.Errorf("%s with size %d: got %v, %v", expression, size, got, err)
			}
		}
	}
}
