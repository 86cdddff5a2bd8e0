package rollout

import (
	"math"
	"strconv"
	"testing"
)

func TestCohortsGrowAndAreIndependent(t *testing.T) {
	const users = 1_000_000
	percents := []float64{0.01, 1, 5, 10, 50, 99, 100}
	var cohorts []Cohort
	for _, percent := range percents {
		cohorts = append(cohorts, NewCohort("v2-beta", percent))
	}
	counts, inBoth, other, nobody := make([]int, len(percents)), 0, NewCohort("v2-betb", 10), NewCohort("v2-beta", 0)
	for n := range users {
		user, was := HashUser("user-"+strconv.Itoa(n)), false
		for i, c := range cohorts {
			is := c.Contains(user)
			if was && !is || nobody.Contains(user) {
				t.Fatalf("user %d is in the cohort before that of %g%%, and not in it", n, percents[i])
			}
			if was = is; is {
				counts[i]++
			}
		}
		if cohorts[3].Contains(user) && other.Contains(user) {
			inBoth++
		}
	}
	for i, count := range counts {
		if got := 100 * float64(count) / users; math.Abs(got-percents[i]) > min(0.2, percents[i]/2) {
			t.Errorf("%g%% of the users are in the cohort of %g%%", got, percents[i])
		}
	}
	if inBoth < 9500 || inBoth > 10500 {
		t.Errorf("%d users are in two cohorts of 10%%, want about 1%%", inBoth)
	}
}

// If this test fails, users change sides while edges are being upgraded.
func TestCohortsNeverChange(t *testing.T) {
	var got []byte
	for n := range 40 {
		got = append(got, map[bool]byte{true: 'x', false: '.'}[NewCohort("v2-beta", 50).Contains(HashUser(strconv.Itoa(n)))])
	}
	if want := "x.....x..x.xxx..xx..x....x...x..xx.x...."; string(got) != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
