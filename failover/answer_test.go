package failover_test

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/grayfed/grayfed/failover"
	"github.com/grayfed/grayfed/federation"
)

// entries reads "az1 primary in aad 50": an edge, its role, what it says of its entry, the
// verdicts of Consul, gossip and probe, its weight. "own" in the place of the verdicts is this
// edge's own.
func entries(t *testing.T, lines []string) (all []failover.EntryStatus) {
	t.Helper()
	for _, line := range lines {
		words := strings.Fields(line)
		weight, err := strconv.Atoi(words[4])
		if err != nil {
			t.Fatal(err)
		}
		entry := failover.Entry{Edge: words[0], Zone: words[0], Weight: weight}
		entry.Role, _ = failover.ParseRole(words[1])
		s := failover.Own(entry, state(words[2]))
		if v := words[3]; v != "own" {
			s.Consul, s.Gossip, s.Probe = letter(v[0]), letter(v[1]), letter(v[2])
		}
		all = append(all, s)
	}
	return all
}

func state(word string) federation.EntryState {
	return federation.EntryState(slices.Index([]string{"unheard", "in", "waits", "starts", "leaves"}, word))
}

// TestAnswer has a row for each sentence of the rules, and its negative twin.
func TestAnswer(t *testing.T) {
	tests := []struct {
		name  string
		given []string
		want  string
		// doubtful: nothing was found that is in service and answers probes.
		doubtful bool
	}{
		{"what is in, by edge id and weight", []string{"az2 primary in aaa 20", "az1 primary in aaa 50", "az3 standby waits aaa 50"}, "az1=50 az2=20", false},
		{"a standby that is in, beside", []string{"az1 primary in aaa 5", "az2 primary in ddd 50", "az3 standby in aaa 50"}, "az1=5 az3=50", false},
		{"a standby that is in, alone", []string{"az1 primary in ddd 50", "az2 primary in ddd 50", "az3 standby in aaa 50"}, "az3=50", false},
		{"of what role nobody knows, when it is in", []string{"az1 primary in aaa 50", "az4 later in aaa 50", "az5 later unheard uaa 50"}, "az1=50 az4=50", false},

		{"dead by gossip and probe, before consul sees it", []string{"az1 primary in add 50", "az2 primary in aaa 50"}, "az2=50", false},
		{"dead by gossip alone", []string{"az1 primary in ada 50", "az2 primary in aaa 50"}, "az1=50 az2=50", false},
		{"dead by probe alone", []string{"az1 primary in aad 50", "az2 primary in aaa 50"}, "az1=50 az2=50", false},
		{"dead by probe, and nobody else is there", []string{"az1 primary in aad 50", "az2 primary in ddd 50"}, "az1=50", true},
		{"dead by consul alone", []string{"az1 primary in daa 50", "az2 primary in aaa 50"}, "az1=50 az2=50", false},
		{"dead by consul and gossip, and it answers probes", []string{"az1 primary in dda 50", "az2 primary in aaa 50"}, "az1=50 az2=50", false},
		{"dead by consul and probe, and others reach it", []string{"az1 primary in dad 50", "az2 primary in aaa 50"}, "az1=50 az2=50", false},
		{"dead by gossip, and no probe yet", []string{"az1 primary in adu 50", "az2 primary in aaa 50"}, "az1=50 az2=50", false},
		{"dead by consul and probe, and gossip has not met it", []string{"az1 primary in dud 50", "az2 primary in aaa 50"}, "az2=50", false},
		{"dead by consul, and nobody else has looked yet", []string{"az1 primary in duu 50", "az2 primary in aaa 50"}, "az1=50 az2=50", false},
		{"a standby dead by gossip and probe", []string{"az1 primary in ddd 50", "az2 primary waits aaa 5", "az3 standby in add 50"}, "az2=5", true},
		{"out by its own word, however alive", []string{"az1 primary waits aaa 50", "az2 primary in aaa 50"}, "az2=50", false},

		{"without consul: dead by both others", []string{"az1 primary in udd 50", "az2 primary in uda 50"}, "az2=50", false},
		{"without consul: a standby says that it is in", []string{"az1 primary in udd 50", "az2 primary in udd 50", "az3 standby in uaa 50"}, "az3=50", false},
		{"not heard, but it answers that it is ready", []string{"az1 primary unheard uda 50", "az2 primary in uaa 50"}, "az1=50 az2=50", false},
		{"not heard yet, but it answers that it is ready", []string{"az1 primary unheard uua 50", "az2 primary in uaa 50"}, "az1=50 az2=50", false},
		{"alive, and what it says is on its way", []string{"az1 primary unheard uaa 50", "az2 primary in uaa 50"}, "az2=50", false},
		{"not heard, and it does not answer", []string{"az1 primary unheard udd 50", "az2 primary in uaa 50"}, "az2=50", false},
		{"a standby that is not heard", []string{"az1 primary in aaa 50", "az3 standby unheard ada 50"}, "az1=50", false},
		{"its own that is in", []string{"az1 primary in own 50", "az2 primary in udd 50"}, "az1=50", false},
		{"its own that is out", []string{"az1 primary waits own 50", "az2 primary in aaa 50"}, "az2=50", false},

		{"none is in: who could serve", []string{"az1 primary waits aaa 10", "az2 primary leaves aaa 20", "az4 primary starts aaa 30", "az5 primary waits udd 40", "az3 standby waits aaa 50"}, "az1=10", true},
		{"none is in: its own that could serve", []string{"az1 primary waits own 5", "az2 primary leaves dda 50"}, "az1=5", true},
		{"none could: who answers yet, though it leaves", []string{"az1 primary leaves own 5", "az2 primary in ddd 50", "az4 primary leaves add 50"}, "az1=5", true},
		{"none answers: signs of life by gossip and consul", []string{"az1 primary starts dad 10", "az2 primary in add 20", "az4 primary leaves aad 30", "az5 primary in ddd 40"}, "az1=10 az2=20", true},
		{"no sign of life: every primary that did not leave", []string{"az1 primary in ddd 10", "az2 primary unheard udd 20", "az4 primary leaves ddd 30", "az3 standby waits uaa 50"}, "az1=10 az2=20", true},
		{"all have left", []string{"az1 primary leaves ddd 10", "az2 primary leaves udd 20", "az3 standby waits uaa 50"}, "az1=10 az2=20", true},
		{"no primary is known: whatever is", []string{"az3 standby waits own 50", "az4 later in ddd 7"}, "az3=50 az4=7", true},
		{"nothing is known", nil, "", true},

		{"weights out of range", []string{"az1 primary in aaa 0", "az2 primary in aaa -7", "az4 primary in aaa 100000"}, "az1=1 az2=1 az4=1000", false},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			if got := failover.IsLastResort(entries(t, tt.given)); got != tt.doubtful {
				t.Errorf("doubtful: %t", got)
			}
			if got := shown(failover.Answer(entries(t, tt.given))); got != tt.want {
				t.Errorf("answer %q, want %q", got, tt.want)
			}
		})
	}
}

func shown(shares []failover.Share) string {
	var words []string
	for _, s := range shares {
		words = append(words, fmt.Sprintf("%s=%d", s.Edge, s.Weight))
	}
	return strings.Join(words, " ")
}
