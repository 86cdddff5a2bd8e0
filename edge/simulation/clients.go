package simulation

import (
	"fmt"
	"net/http"
	"strconv"
	"time"
)

const (
	usersPerZone = 300
	tagEvery     = 10 // one in this many users sends the release tag
	paths        = 10 // URLs of each service
	postEvery    = 5  // one in this many requests is a POST
	roamEvery    = 50 // one in this many requests enters a random zone, as after a DNS change
	// meanWork is how long an instance works on a request on average.
	meanWork = 100 * time.Millisecond
	// clientTimeout is how long a client waits for its answer.
	clientTimeout = 10 * time.Second
	// rate is how many requests all clients together send in a second.
	rate = 300

	post = http.MethodPost
)

// Request is a request as it enters the proxy of its user's zone, and its answer.
type Request struct {
	Zone, Service, Method, Path string
	User, Tag                   string
	Work                        time.Duration // how long an instance needs for it
	Rand                        uint64        // random bits for the router's decisions
	Deadline                    time.Time     // when the client stops waiting

	Status     int       // 0 if there was no response
	AnsweredBy *Instance // that answered last

	hadVersion  bool // the user's version was available when the request arrived
	unavoidable bool // no router could have prevented its failure
}

// user is a person with a browser.
type user struct {
	name, zone, tag string
	session         *Instance // World.mu; holds the user's cart
	changed         bool      // World.mu; has been answered by the wrong version
}

func (w *World) addUsers() {
	for _, zone := range zones {
		for n := range usersPerZone {
			u := &user{name: fmt.Sprintf("user-%s-%d", zone, n), zone: zone}
			if n%tagEvery == 0 {
				u.tag = Tag
			}
			w.users = append(w.users, u)
		}
	}
}

// url returns the path of one of a service's URLs.
func url(service string, n int) string { return "/" + service + "/" + strconv.Itoa(n) }

// newRequest returns a random user and that user's next request.
func (w *World) newRequest() (*user, *Request) {
	u := w.users[w.rnd.IntN(len(w.users))]
	service := services[w.rnd.IntN(len(services))]
	r := &Request{
		Zone: u.zone, Service: service, Method: http.MethodGet, Path: url(service, w.rnd.IntN(paths)),
		User: u.name, Tag: u.tag,
		Work: min(time.Duration(w.rnd.ExpFloat64()*float64(meanWork)), 10*meanWork),
		Rand: w.rnd.Uint64(),
	}
	if w.rnd.IntN(postEvery) == 0 {
		r.Method = post
	}
	if w.rnd.IntN(roamEvery) == 0 {
		r.Zone = zones[w.rnd.IntN(len(zones))]
	}
	return u, r
}

// send generates requests until w.until.
func (w *World) send() {
	for {
		time.Sleep(time.Duration(w.rnd.ExpFloat64() * float64(time.Second) / rate))
		if !time.Now().Before(w.until) {
			return
		}
		u, r := w.newRequest()
		w.requests.Go(func() { w.request(u, r) })
	}
}

// request sends a user's request, up to w.tries times, and counts the result.
func (w *World) request(u *user, r *Request) {
	w.mu.Lock()
	tries := w.tries
	r.hadVersion = w.hasVersion(r)
	w.mu.Unlock()
	for try := 1; ; try++ {
		began := time.Now()
		r.Deadline, r.Status, r.AnsweredBy, r.unavoidable = began.Add(clientTimeout), 0, nil, false
		if at := w.arrival(r.Zone, began); at.After(began) {
			time.Sleep(time.Until(at) + time.Duration(r.Rand%uint64(10*time.Millisecond)))
		}
		w.router.Serve(r)
		if succeeded(r) || try == tries {
			w.score(u, r, began)
			return
		}
		time.Sleep(time.Duration(r.Rand%1000) * time.Microsecond)
	}
}

func succeeded(r *Request) bool { return r.Status > 0 && r.Status < 500 }
