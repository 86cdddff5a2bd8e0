package health

// fairQueue holds the trackers that wait for a probe. Services take turns, so that one with
// thousands of slow instances does not delay the others. The zero value is ready to use.
type fairQueue struct {
	waiting map[string][]*Tracker // by service, none empty
	order   []string              // the keys of waiting, in the order of their turns
}

func (q *fairQueue) any() bool { return len(q.order) > 0 }

func (q *fairQueue) add(t *Tracker) {
	if q.waiting == nil {
		q.waiting = make(map[string][]*Tracker)
	}
	service := t.instance.Load().Service
	if len(q.waiting[service]) == 0 {
		q.order = append(q.order, service)
	}
	q.waiting[service] = append(q.waiting[service], t)
}

// next removes and returns a tracker of the next service. The queue must not be empty.
func (q *fairQueue) next() *Tracker {
	service := q.order[0]
	q.order = q.order[1:]
	trackers := q.waiting[service]
	if len(trackers) == 1 {
		delete(q.waiting, service)
	} else {
		q.waiting[service] = trackers[1:]
		q.order = append(q.order, service)
	}
	return trackers[0]
}
