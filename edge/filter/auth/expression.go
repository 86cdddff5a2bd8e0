package auth

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"sync"

	"github.com/google/cel-go/cel"
	celast "github.com/google/cel-go/common/ast"
	"github.com/google/cel-go/common/operators"
	"github.com/google/cel-go/common/types"
	"github.com/google/cel-go/common/types/ref"
	"github.com/google/cel-go/common/types/traits"
	"github.com/google/cel-go/ext"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/route"
	"github.com/grayfed/grayfed/federation"
)

const (
	maxExpression = 4096 // bytes
	// maxCost ends an evaluation after a few milliseconds. Clients choose the sizes of headers, and so the
	// length of loops. Kubernetes allows 1,000,000, but not for each request of a stranger.
	maxCost = 20_000
)

// variable is a name that expressions can use.
type variable struct {
	name  string
	of    *cel.Type
	value func(*filter.Request) any
}

var textMap = cel.MapType(cel.StringType, cel.StringType)

// The parts of request are variables of their own, so that a mistyped one is an error of the document.
var variables = []variable{
	{"claims", cel.MapType(cel.StringType, cel.DynType), func(r *filter.Request) any { return r.Identity.Map() }},
	{"scopes", cel.ListType(cel.StringType), func(r *filter.Request) any {
		var scopes []string
		r.Identity.Scopes(func(scope string) bool { scopes = append(scopes, scope); return true })
		return scopes
	}},
	{"now", cel.TimestampType, func(r *filter.Request) any { return r.Start }},
	{"request.method", cel.StringType, func(r *filter.Request) any { return r.Request.Method }},
	{"request.host", cel.StringType, func(r *filter.Request) any {
		host, _ := exchange.SplitAuthority(r.Authority)
		return strings.TrimSuffix(strings.ToLower(host), ".")
	}},
	{"request.path", cel.StringType, func(r *filter.Request) any { return r.Path }},
	{"request.query", textMap, queryOf},
	{"request.headers", textMap, headersOf},
	{"request.client_ip", cel.StringType, func(r *filter.Request) any { return r.ClientAddr().String() }},
}

// headersOf joins repeated headers, as Envoy does. An expression then cannot approve of the first while
// the upstream reads the last.
func headersOf(r *filter.Request) any {
	lists := make(map[string][]string, r.Request.Header.Len())
	for _, field := range r.Request.Header.All() {
		name := strings.ToLower(field.Name)
		lists[name] = append(lists[name], field.Value)
	}
	return joined(lists)
}

func queryOf(r *filter.Request) any {
	lists, err := url.ParseQuery(r.Request.Query)
	if err != nil { // the upstream may understand what was skipped
		return types.NewErr("the query is malformed")
	}
	return joined(lists)
}

func joined(lists map[string][]string) map[string]string {
	texts := make(map[string]string, len(lists))
	for name, list := range lists {
		texts[name] = strings.Join(list, ",")
	}
	return texts
}

// environment is immutable, and takes milliseconds to build.
var environment = sync.OnceValues(func() (*cel.Env, error) {
	options := []cel.EnvOption{
		ext.Strings(), ext.Sets(), ext.Network(), cel.OptionalTypes(), cel.CrossTypeNumericComparisons(true),
		cel.ExtendedValidations(), cel.EnableMacroCallTracking(), cel.ParserExpressionSizeLimit(maxExpression),
	}
	for _, v := range variables {
		options = append(options, cel.Variable(v.name, v.of))
	}
	env, err := cel.NewEnv(options...)
	if err != nil {
		return nil, err
	}
	return limitComparisons(env)
})

// compileExpression returns nil for "". The error is a [federation.FieldErrors].
func compileExpression(text string) (cel.Program, error) {
	if text == "" {
		return nil, nil
	}
	env, err := environment()
	if err != nil {
		return nil, fmt.Errorf("set up CEL: %w", err)
	}
	wrong := func(found string) error {
		var names []string
		for _, v := range variables {
			names = append(names, v.name)
		}
		return federation.FieldErrors{{Field: "expression", Found: found, Allowed: "a CEL expression that is true or false, with the variables " + strings.Join(names, ", ")}}
	}
	ast, issues := env.Compile(text)
	if issues.Err() != nil {
		first := issues.Errors()[0]
		message, _, _ := strings.Cut(first.Message, " (in container")
		if message == "undeclared reference to 'request'" {
			message = "an unknown part of request"
		}
		return nil, wrong(fmt.Sprintf("%.200s at %d:%d of the expression", strings.ReplaceAll(message, "\n", " "), first.Location.Line(), first.Location.Column()+1))
	}
	if result := ast.OutputType(); !result.IsExactType(cel.BoolType) && !result.IsExactType(cel.DynType) {
		return nil, wrong("a result of the type " + result.String())
	}
	if found := findGrowth(ast.NativeRep()); found != "" {
		return nil, wrong(found + ", which can build values without a limit")
	}
	if err := checkPatterns(ast.NativeRep()); err != nil {
		return nil, federation.FieldErrors{{Field: "expression", Found: "another pattern in matches()", Allowed: err.Error()}}
	}
	program, err := env.Program(ast, cel.EvalOptions(cel.OptOptimize), cel.CostTracking(sumCost{}), cel.CostLimit(maxCost))
	if err != nil {
		return nil, wrong(err.Error())
	}
	return program, nil
}

// growing are the functions and macros whose result can be a multiple of their input.
var growing = []string{"format", "join", "map", "optFlatMap", "optMap", "replace"}

// findGrowth returns a part of an expression that can multiply the size of a value, or "". CEL counts the
// cost of a call after it has returned, so maxCost cannot stop one call from using all memory.
func findGrowth(tree *celast.AST) (found string) {
	visitor := celast.NewExprVisitor(func(e celast.Expr) {
		if e.Kind() == celast.CallKind && slices.Contains(growing, e.AsCall().FunctionName()) {
			found = e.AsCall().FunctionName() + "()"
		} else if e.Kind() == celast.ComprehensionKind && wrapsVariable(celast.NavigateExpr(tree, e.AsComprehension().IterRange()), false) {
			found = cmp.Or(found, "a loop over a literal that contains a variable")
		}
	})
	celast.PostOrderVisit(tree.Expr(), visitor)
	for _, macro := range tree.SourceInfo().MacroCalls() {
		visitor.VisitExpr(macro)
	}
	return found
}

// wrapsVariable reports whether e has a variable within a list or map literal. It leaves out loops, because
// findGrowth checks each by itself. Each loop over [[a, a]] doubles a.
func wrapsVariable(e celast.NavigableExpr, inLiteral bool) bool {
	if kind := e.Kind(); kind == celast.IdentKind || kind == celast.ComprehensionKind {
		return inLiteral
	}
	inLiteral = inLiteral || e.Kind() == celast.ListKind || e.Kind() == celast.MapKind || e.Kind() == celast.StructKind
	return slices.ContainsFunc(e.Children(), func(child celast.NavigableExpr) bool { return wrapsVariable(child, inLiteral) })
}

// checkPatterns applies the limit for the regular expressions of routes. The time of one match is the
// product of the pattern's size and the text's. The error says what is allowed.
func checkPatterns(tree *celast.AST) error {
	for _, call := range celast.MatchDescendants(celast.NavigateAST(tree), celast.FunctionMatcher("matches")) {
		args := call.AsCall().Args()
		pattern, isLiteral := args[len(args)-1].AsLiteral().(types.String)
		if !isLiteral {
			return errors.New("a pattern that is one literal string")
		}
		if _, err := route.CompileWhole(string(pattern)); err != nil {
			return err
		}
	}
	return nil
}

// sumCost charges "+" by the size of its result. CEL does so only for strings whose type it knows
// in advance, which leaves out claims.
type sumCost struct{}

// CallCost implements CEL's ActualCostEstimator.
func (sumCost) CallCost(function, _ string, _ []ref.Val, result ref.Val) *uint64 {
	if sized, ok := result.(traits.Sizer); ok && function == operators.Add {
		size, _ := sized.Size().(types.Int)
		return new(1 + uint64(size)/10)
	}
	return nil
}

// activation computes each variable when an expression first uses it.
type activation struct {
	r      *filter.Request
	values []any // by the index in variables
}

// ResolveName implements [cel.Activation].
func (a *activation) ResolveName(name string) (any, bool) {
	for i, v := range variables {
		if v.name == name {
			if a.values[i] == nil {
				a.values[i] = v.value(a.r)
			}
			return a.values[i], true
		}
	}
	return nil, false
}

// Parent implements [cel.Activation].
func (*activation) Parent() cel.Activation { return nil }

// evaluate returns why an expression does not admit a request, or "". An error, such as a claim that
// is absent, does not admit it.
func evaluate(program cel.Program, r *filter.Request) (reason string) {
	switch result, _, err := program.Eval(&activation{r, make([]any, len(variables))}); {
	case err != nil:
		return fmt.Sprintf("the expression has failed: %.200s", err)
	case result != types.True:
		return "the expression is not true"
	}
	return ""
}
