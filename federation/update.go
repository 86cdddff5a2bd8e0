package federation

import (
	"cmp"
	"strconv"
	"strings"
)

// InstanceUpdate changes a registered instance without registering it again. A nil
// field changes nothing.
type InstanceUpdate struct {
	// Draining begins or ends a drain.
	Draining *bool `json:"draining,omitempty"`
	// Failed reports that the instance's program has ended unexpectedly. The instance
	// is unhealthy until it registers again.
	Failed *bool `json:"failed,omitempty"`
	// Weight overrides the registered weight, 0 to 1000. The override survives a new
	// registration. Setting the registered weight ends it.
	Weight *int `json:"weight,omitempty"`
}

// String names the changes, for people: "drain", "set weight 10".
func (u InstanceUpdate) String() string {
	var changes []string
	flag := func(set *bool, yes, no string) {
		switch {
		case set == nil:
		case *set:
			changes = append(changes, yes)
		default:
			changes = append(changes, no)
		}
	}
	flag(u.Draining, "drain", "undrain")
	flag(u.Failed, "report failure", "withdraw failure")
	if u.Weight != nil {
		changes = append(changes, "set weight "+strconv.Itoa(*u.Weight))
	}
	return strings.Join(changes, " and ")
}

// Validate returns nil or a [FieldErrors].
func (u InstanceUpdate) Validate() error {
	switch {
	case u == InstanceUpdate{}:
		return FieldErrors{{Field: "draining, failed, weight", Found: "none of them", Allowed: "at least one"}}
	case u.Weight != nil && (*u.Weight < 0 || *u.Weight > MaxWeight):
		return FieldErrors{{Field: "weight", Found: strconv.Itoa(*u.Weight), Allowed: weightRule}}
	}
	return nil
}

// Then returns one update with the effect of u followed by next.
func (u InstanceUpdate) Then(next InstanceUpdate) InstanceUpdate {
	return InstanceUpdate{
		Draining: cmp.Or(next.Draining, u.Draining),
		Failed:   cmp.Or(next.Failed, u.Failed),
		Weight:   cmp.Or(next.Weight, u.Weight),
	}
}

// Apply returns the instance after the update.
func (u InstanceUpdate) Apply(i Instance) Instance {
	if u.Draining != nil {
		i.Draining = *u.Draining
	}
	if u.Failed != nil {
		i.Failed = *u.Failed
	}
	if u.Weight != nil {
		own := i.OwnWeight()
		i.Weight, i.RegisteredWeight = *u.Weight, nil
		if own != i.Weight {
			i.RegisteredWeight = &own
		}
	}
	return i
}
