package rollout

import (
	"math"
	"testing"
)

// Ville's inequality needs odds that start at 1 and do not grow on average at the tolerance.
func TestOddsAreAFairBetAtTheTolerance(t *testing.T) {
	t.Parallel()
	const tolerate = 1.25
	var weights float64
	for _, a := range alternatives {
		weights += a.weight
	}
	if odds := (Evidence{}).Odds(tolerate); odds != 1 || math.Abs(weights-1) > 1e-9 {
		t.Fatalf("no evidence has odds of %g, and the weights add up to %g", odds, weights)
	}
	for _, q := range []float64{0.01, 0.1, 0.5} {
		p := tolerate * q / (1 + q*(tolerate-1))
		for _, e := range []Evidence{{}, NewEvidence(3, 40, q), NewEvidence(8, 2, q)} {
			next := p*e.add(NewEvidence(1, 0, q)).Odds(tolerate) + (1-p)*e.add(NewEvidence(0, 1, q)).Odds(tolerate)
			if ratio := next / e.Odds(tolerate); ratio > 1+1e-9 || ratio < 0.99 {
				t.Errorf("share %g, %+v: the next bad request multiplies the odds by %g on average", q, e, ratio)
			}
		}
	}
}

func TestOdds(t *testing.T) {
	t.Parallel()
	from := func(users, moments uint32) Evidence {
		e := NewEvidence(100, 0, 0.05)
		e.users, e.moments = users, moments
		return e
	}
	for name, test := range map[string]struct {
		Evidence
		harmful bool
	}{
		"three times worse":       {NewEvidence(150, 950, 0.05), true},
		"at the tolerance":        {NewEvidence(62_500, 950_000, 0.05), false},
		"an outage of both sides": {NewEvidence(50_000, 950_000, 0.05), false},
		"no baseline":             {NewEvidence(1000, 0, 1), false},
		"three users":             {from(0b111, 0), false},
		"many users":              {from(0xffff, 0), true},
		"six moments":             {from(0xffff, 0b111111), false},
		"many moments":            {from(0xffff, 0xffff), true},
		"users of two edges":      {from(0x00ff, 0).add(from(0xff00, 0)), true},
		"the same at two edges":   {from(0x00ff, 0).add(from(0x00ff, 0)), false},
	} {
		if odds := test.Odds(1.25); odds >= AbortOdds != test.harmful {
			t.Errorf("%s: the odds are %g", name, odds)
		}
	}
}
