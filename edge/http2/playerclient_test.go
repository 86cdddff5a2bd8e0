package http2

import (
	"io"
	"strconv"

	"golang.org/x/net/http2"
)

// ask plays a client: it opens streams, sends their bodies and reads the answers,
// all of it in any order, and resets some.
func (p *player) ask() {
	if _, err := io.WriteString(p.conn, http2.ClientPreface); err != nil {
		p.over = true
	}
	p.settings()
	left := 1 + p.rnd.IntN(12)
	for !p.over && (left > 0 || len(p.order) > 0) {
		switch {
		case p.conn.in.waiting() && p.rnd.IntN(3) > 0:
			p.take()
		case left > 0 && len(p.order) < p.mostStreams && p.rnd.IntN(3) == 0:
			left--
			p.request()
		case p.controls > 0 && p.rnd.IntN(30) == 0:
			p.control()
		case len(p.order) > 0 && p.rnd.IntN(200) == 0:
			p.giveUp(p.order[p.rnd.IntN(len(p.order))])
		case p.upload():
		case left == 0 || len(p.order) > 0:
			p.open()
			p.take()
		}
		p.forget()
	}
	if len(p.order) > 0 && !p.m.t.Failed() {
		p.errorf("the connection ended with %d streams, the first %+v of %v", len(p.order), *p.order[0], p.order[0].plan)
	}
	for _, l := range p.legs {
		p.m.plans.Delete(l.plan.number)
	}
}

func (p *player) request() {
	plan := p.m.draw(p.rnd)
	l := p.add(uint32(2*len(p.legs)+1), plan, plan.request)
	number := strconv.FormatUint(plan.number, 10)
	fields := []string{":method", plan.method, ":scheme", "http", ":path", "/" + number, ":authority", "a.test", "x-number", number}
	if plan.request.announced && plan.method == "POST" {
		fields = append(fields, "content-length", strconv.Itoa(plan.request.size))
	}
	if plan.request.trailer {
		fields = append(fields, "trailer", "x-number")
	}
	l.begun = true
	l.outEnded = plan.method != "POST" || plan.request.size == 0 && !plan.request.trailer && p.rnd.IntN(2) == 0
	p.headers(l.id, l.outEnded, fields...)
}

// upload sends a piece of some body. It reports false when there is none, or the
// windows are shut.
func (p *player) upload() bool {
	if len(p.order) == 0 {
		return false
	}
	first := p.rnd.IntN(len(p.order))
	for i := range p.order {
		if l := p.order[(first+i)%len(p.order)]; !l.outEnded && !l.reset && p.sendBody(l) {
			return true
		}
	}
	return false
}

// giveUp resets a stream: what still comes for it does not matter.
func (p *player) giveUp(l *leg) {
	p.wrote(p.framer.WriteRSTStream(l.id, http2.ErrCodeCancel))
	l.reset = true
	p.m.given.Add(1)
}

func (p *player) takeReset(f *http2.RSTStreamFrame) {
	l := p.legs[f.StreamID]
	switch {
	case l == nil || l.reset:
	case !p.client:
		l.reset = true // the client gave it up, or the answer was complete
	case l.inEnded && f.ErrCode == http2.ErrCodeNo:
		l.outEnded = true // the rest of the request is not wanted
	case p.m.mayFail(l.plan):
		l.reset = true
		p.m.excused.Add(1)
	default:
		p.errorf("stream %d was reset with %v: %+v of %v", l.id, f.ErrCode, *l, l.plan)
	}
}

// takeResponse checks a response's head, or its trailers.
func (p *player) takeResponse(f *http2.MetaHeadersFrame) {
	l := p.legs[f.StreamID]
	if l == nil || l.reset {
		return
	}
	var status, number string
	length := -1
	for _, field := range f.Fields {
		switch field.Name {
		case ":status":
			status = field.Value
		case "x-number":
			number = field.Value
		case "content-length":
			length, _ = strconv.Atoi(field.Value)
		}
	}
	plan := l.plan
	switch {
	case l.inEnded || l.headed && (status != "" || !f.StreamEnded()):
		p.errorf("stream %d: %v behind its head or its end", l.id, f.Fields)
		return
	case status == "103":
		l.interims++
		return
	case status == "502" || status == "504":
		if !p.m.mayFail(plan) || status == "504" {
			p.errorf("stream %d got %s, perhaps for %v: %+v of %v", l.id, status, p.m.lastError.Load(), *l, plan)
			return
		}
		l.own = true
	case number != strconv.FormatUint(plan.number, 10):
		p.errorf("stream %d got the answer of %q: %+v", l.id, number, plan)
		return
	case !l.headed && status != strconv.Itoa(plan.status):
		p.errorf("stream %d got %q: %+v", l.id, status, plan)
		return
	case !l.headed && plan.response.announced && plan.response.size > 0 && length != plan.response.size:
		p.errorf("stream %d: %d bytes are announced: %+v", l.id, length, plan)
		return
	}
	trailer := l.headed
	l.headed = true
	if f.StreamEnded() {
		p.ended(l, trailer)
	}
}

func (p *player) responseEnded(l *leg, trailer bool) {
	if l.own {
		p.m.excused.Add(1)
		return
	}
	want := l.plan.response
	size := want.size
	if l.plan.method == "HEAD" {
		size = 0
	}
	if l.got != size || trailer != want.trailer || l.interims > l.plan.interims*(1+maxRetries) {
		p.errorf("stream %d: a response ended at %d, trailer %v, %d interim ones: %+v", l.id, l.got, trailer, l.interims, l.plan)
	}
	p.m.whole.Add(1)
}
