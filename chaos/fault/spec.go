package fault

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Limits of a spec's fields.
const (
	maxDelay  = time.Minute
	maxJump   = 10 * 365 * 24 * time.Hour
	maxCount  = 100_000
	maxRate   = 10_000 // registrations/s
	minMemory = 1 << 20
	maxCPU    = 10_000 // percent: a hundred CPUs
	maxSeed   = 1 << 53
)

// kind describes one kind of fault.
type kind struct {
	needs, takes []string // the required and the optional fields
	build        func(*builder) *plan
}

// field is a field of a Spec.
type field struct {
	name, value string
	set, ok     bool
	allowed     string
}

func numberField[T ~int | ~int64](name string, value, least, most T, allowed string) field {
	return field{name, fmt.Sprint(value), value != 0, value >= least && value <= most, allowed}
}

func listField(name string, values []string) field {
	return field{name, strings.Join(values, "\n"), len(values) > 0, !slices.Contains(values, ""), "patterns that are not empty"}
}

// stepsField excludes 100, which would make the release the baseline.
func stepsField(steps []int) field {
	ok, last := true, 0
	for _, percent := range steps {
		ok, last = ok && percent > last && percent < 100, percent
	}
	return field{"steps", joinInts(steps, "\n"), len(steps) > 0, ok, "growing percentages from 1 to 99"}
}

// given returns the fields that are set, except for the kind.
func (s *Spec) given() []field {
	return slices.DeleteFunc([]field{
		listField("parts", s.Parts),
		listField("from", s.From),
		listField("to", s.To),
		{"client", "1", s.Client, true, ""},
		listField("zones", s.Zones),
		numberField("percent", s.Percent, 1, 100, "1 to 100"),
		numberField("delay", s.Delay, 0, maxDelay, "0s to "+maxDelay.String()),
		numberField("rate", s.Rate, 1, 1<<40, "at least 1"),
		numberField("jump", s.Jump, -maxJump, maxJump, "up to ten years in either direction"),
		numberField("count", s.Count, 1, maxCount, fmt.Sprintf("1 to %d", maxCount)),
		numberField("memory", s.Memory, minMemory, 1<<50, fmt.Sprintf("at least %d bytes", minMemory)),
		numberField("cpu", s.CPU, 1, maxCPU, fmt.Sprintf("1 to %d", maxCPU)),
		numberField("port", s.Port, 1, 65535, "1 to 65535"),
		{"binary", s.Binary, s.Binary != "", true, ""},
		numberField("seed", s.Seed, 1, maxSeed, "at least 1"),
		{"flaw", s.Flaw, s.Flaw != "", slices.Contains(Flaws(), s.Flaw), strings.Join(Flaws(), ", ")},
		{"service", s.Service, s.Service != "", true, ""},
		{"version", s.Version, s.Version != "", true, ""},
		stepsField(s.Steps),
	}, func(f field) bool { return !f.set })
}

// Environment returns the fields that are set as GRAYFED_FAULT_NAME=value. Lists have one
// item per line.
func (s *Spec) Environment() []string {
	variables := []string{"GRAYFED_FAULT_KIND=" + s.Kind}
	for _, f := range s.given() {
		variables = append(variables, "GRAYFED_FAULT_"+strings.ToUpper(f.name)+"="+f.value)
	}
	return variables
}

// check rejects fields that are out of range or do not apply to k.
func (s *Spec) check(k *kind) error {
	allowed := slices.Concat(k.needs, k.takes)
	for _, f := range s.given() {
		if !slices.Contains(allowed, f.name) {
			return fmt.Errorf("it has no field %q; it takes %s", f.name, cmp.Or(list(allowed), "none"))
		}
		if !f.ok {
			return fmt.Errorf("%s is out of range: found %q, allowed %s", f.name, f.value, f.allowed)
		}
	}
	return nil
}
