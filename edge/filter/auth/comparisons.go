package auth

import (
	"fmt"
	"slices"

	"github.com/google/cel-go/cel"
	"github.com/google/cel-go/common/functions"
	"github.com/google/cel-go/common/types"
	"github.com/google/cel-go/common/types/ref"
	"github.com/google/cel-go/common/types/traits"
)

// limitComparisons bounds the functions that compare each part of one argument with each part of the
// other. CEL counts the cost of a call after it has returned, which takes seconds for two long headers.
func limitComparisons(env *cel.Env) (*cel.Env, error) {
	const maxCharacters = 100 * maxCost // a comparison of items takes about as long as 100 of characters
	var options []cel.EnvOption
	for name, limit := range map[string]int64{
		"sets.contains": maxCost, "sets.equivalent": maxCost, "sets.intersects": maxCost, "indexOf": maxCharacters, "lastIndexOf": maxCharacters,
	} {
		function := env.Functions()[name]
		bindings, err := function.Bindings()
		if err != nil {
			return nil, fmt.Errorf("limit %s: %w", name, err)
		}
		for _, o := range function.OverloadDecls() {
			original := bindings[slices.IndexFunc(bindings, func(b *functions.Overload) bool { return b.Operator == o.ID() })]
			declare := cel.Overload
			if o.IsMemberFunction() {
				declare = cel.MemberOverload
			}
			options = append(options, cel.Function(name, declare(o.ID(), o.ArgTypes(), o.ResultType(), cel.FunctionBinding(func(args ...ref.Val) ref.Val {
				switch {
				case sizeOf(args[0])*sizeOf(args[1]) > limit:
					return types.NewErr("the arguments of %s are too large", name)
				case len(args) == 2 && original.Binary != nil:
					return original.Binary(args[0], args[1])
				}
				return original.Function(args...)
			}))))
		}
	}
	return env.Extend(options...)
}

// sizeOf returns 0 for a value without a size.
func sizeOf(value ref.Val) int64 {
	sized, ok := value.(traits.Sizer)
	if !ok {
		return 0
	}
	size, _ := sized.Size().(types.Int)
	return int64(size)
}
