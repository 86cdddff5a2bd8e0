package main

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/config"
)

// riskKinds is the value of --accept.
type riskKinds []api.RiskKind

func knownRisks() []string {
	return collect(api.RiskKinds(), func(kind api.RiskKind) string { return string(kind) })
}

func (c *change) registerAccept(command *cobra.Command) {
	command.Flags().Var((*riskKinds)(&c.Accept), "accept", "kind of risk to accept; may be repeated")
	completeWords(command, "accept", knownRisks()...)
}

// String implements the flag.
func (k *riskKinds) String() string {
	return strings.Join(collect(*k, func(kind api.RiskKind) string { return string(kind) }), ",")
}

// Set implements the flag.
func (k *riskKinds) Set(text string) error {
	for kind := range strings.SplitSeq(text, ",") {
		if !slices.Contains(knownRisks(), kind) {
			return errors.New("allowed " + strings.Join(knownRisks(), ", "))
		}
		*k = append(*k, api.RiskKind(kind))
	}
	return nil
}

// Type returns the placeholder for the value in help texts.
func (k *riskKinds) Type() string { return "KIND" }

// kindsOf returns each kind of the risks once.
func kindsOf(risks []api.Risk) riskKinds {
	return slices.Compact(slices.Sorted(slices.Values(collect(risks, func(r api.Risk) api.RiskKind { return r.Kind }))))
}

// unaccepted returns the kinds of risks for which the edge would refuse the change.
func (c *change) unaccepted(risks []api.Risk) (kinds riskKinds) {
	for _, kind := range kindsOf(risks) {
		if kind.Blocks(c.action) && !slices.Contains(c.Accept, kind) {
			kinds = append(kinds, kind)
		}
	}
	return kinds
}

// risksText returns one line per risk.
func risksText(risks []api.Risk) string {
	return strings.Join(collect(risks, func(r api.Risk) string {
		return fmt.Sprintf("RISK %s: %s", r.Kind, config.Problem(r.FileProblem))
	}), "\n")
}

// riskError explains a refusal, and names the flags that overrule it.
func riskError(risks []api.Risk) error {
	flags := collect(kindsOf(risks), func(kind api.RiskKind) string { return "--accept " + string(kind) })
	return fmt.Errorf("nothing was changed, because the change has %s; if that is meant, add %s\n%s",
		count(len(risks), "risk"), strings.Join(flags, " "), risksText(risks))
}

// riskProblem returns a risk as a warning with a position.
func riskProblem(r api.Risk) config.Problem {
	r.Allowed += " (risk " + string(r.Kind) + ")"
	return config.Problem(r.FileProblem)
}
