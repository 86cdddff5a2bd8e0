package auth_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/grayfed/grayfed/edge/filter/auth"
)

func TestExpressionsCannotMultiplyValues(t *testing.T) {
	for expression, want := range map[string]string{
		`request.path.replace('', request.path) == ''`:                        "replace()",
		`request.path.split('').join(request.path) == ''`:                     "join()",
		`'%s'.format([scopes]) == ''`:                                         "format()",
		`has(claims.a) && scopes.map(a, [a, a]).map(a, [a, a]).size() == 0`:   "map()",
		`scopes.all(s, claims.?sub.optMap(a, a + a).hasValue())`:              "optMap()",
		`scopes.all(a, [[a, a]].all(b, b == b))`:                              "a loop over a literal",
		`scopes.all(a, {'k': [a] + [a]}.k.all(b, b == b))`:                    "a loop over a literal",
		`['a', 'b'].exists(s, s in [claims.sub, claims.team])`:                "",
		`scopes.filter(s, s != '').all(s, claims.groups.exists(g, g == s))`:   "",
		`request.path.startsWith('/users/' + claims.sub) && claims.map == ''`: "",
	} {
		expectProblem(t, expression, want)
	}
}

func TestPatternsOfExpressionsAreBounded(t *testing.T) {
	for expression, want := range map[string]string{
		`request.path.matches('(a?){1000}b')`:      "fewer repetitions",
		`matches(request.path, request.headers.a)`: "one literal string",
		`request.path.matches('^/[a-z]{1,64}$')`:   "",
	} {
		expectProblem(t, expression, want)
	}
}

func expectProblem(t *testing.T, expression, want string) {
	t.Helper()
	err := auth.Options{Any: []string{"a"}, Expression: expression}.Validate()
	if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
		t.Errorf("%s: got %v, want %q", expression, err, want)
	}
}

func TestSumsOfClaimsCostTheirSize(t *testing.T) {
	expression := "size(claims.sub" + strings.Repeat(" + claims.sub", 30) + ") > 0"
	r := newRig(t, authenticator("a", "", "")+fmt.Sprintf("- {id: r, upstream: users, auth: {any: [a], expression: %q}}\n", expression))
	r.Ask("GET", "/", bearer("a", `"sub":"ann"`)).Expect(t, 200, "")
	r.Ask("GET", "/", bearer("a", `"sub":"`+strings.Repeat("a", 2000)+`"`)).Expect(t, 403, "forbidden")
}
