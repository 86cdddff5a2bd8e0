package chaos

import "time"

// outcome is the result of one request. Times count from the start of the load.
type outcome struct {
	job
	intended time.Duration // the scheduled time
	late     time.Duration // how much later the generator sent it
	done     time.Duration
	resolved time.Duration // duration of the DNS lookup
	entry    int           // index of the edge that it entered; -1: none
	zone     int           // index of the edge in the answering instance's zone; -1: unknown
	// failure is the reason why no instance answered; "" on success.
	failure string
	// wrong describes an answer by a wrong version; "" for the right one.
	wrong string
	// fallback: a permissive request was answered by the baseline.
	fallback bool
	// canary: a user's request was answered by the release's version. judgeUsers decides whether that
	// was right.
	canary bool
	user   int // counts from 1; 0: the request names no user
}

func (o *outcome) latency() time.Duration { return o.done - o.intended }

// took returns the latency without the generator's own delay, which no fault caused.
func (o *outcome) took() time.Duration { return o.latency() - o.late }

func (o *outcome) byDNS() bool { return o.edge < 0 }

func (o *outcome) fail(reason string) { o.failure = reason }

// answeredBy judges the version of an answer.
func (o *outcome) answeredBy(version string, r *Request) {
	switch want := r.release(o.class).Version; {
	case version == want:
	case o.class == permissive && version == r.Baseline:
		o.fallback = true
	case o.user > 0 && version == r.Permissive.Version:
		o.canary = true
	default:
		o.wrong = "answered by version " + version + " instead of " + want
	}
}
