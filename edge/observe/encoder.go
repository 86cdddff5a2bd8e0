package observe

import (
	"strconv"
	"time"
	"unicode/utf8"
)

// encoder writes records as lines of JSON. A fuzz test checks that the bytes equal those of
// slog's JSON handler. The encoder takes a quarter of slog's time and does not allocate: see
// BenchmarkEncode and BenchmarkSlog.
type encoder struct {
	query bool
}

// line is a line that is being built.
type line []byte

// encode appends a record's line to out. Durations are in milliseconds.
func (e *encoder) encode(out []byte, r *Record) []byte {
	l := append(line(out), `{"time":"`...)
	l = r.Time.UTC().AppendFormat(l, time.RFC3339Nano)
	l = append(l, `","level":"INFO","msg":"request"`...)
	l = l.text("id", r.ID)
	l = l.peer(r)
	l = l.text("method", r.Method)
	l = l.text("scheme", r.Scheme)
	l = l.text("host", r.Host)
	l = l.text("path", r.Path)
	l = l.text("proto", r.Proto)
	l = l.number("status", int64(r.Status))
	l = l.text("route", r.Route)
	l = l.text("service", r.Service)
	l = l.text("release", r.Release)
	l = l.text("subset", r.Subset)
	l = l.text("zone", r.Zone)
	l = l.text("rung", r.Rung)
	l = l.text("reason", r.Reason)
	l = l.text("instance", r.Instance)
	l = l.text("instance_address", r.InstanceAddress)
	l = l.number("retries", int64(r.Retries))
	l = l.millis("duration_ms", r.Duration)
	l = l.millis("upstream_duration_ms", r.UpstreamDuration)
	l = l.number("request_bytes", r.RequestBytes)
	l = l.number("response_bytes", r.ResponseBytes)
	l = l.text("user_agent", r.UserAgent)
	if e.query {
		l = l.optional("query", r.Query)
	}
	l = l.optional("user", r.User)
	l = l.optional("rejected_tag", r.RejectedTag)
	l = l.optional("rejected_tag_reason", r.RejectedTagReason)
	l = l.optional("through_edge", r.Through)
	l = l.optional("from_edge", r.From)
	l = l.optional("grpc_status", r.GRPCStatus)
	l = l.optional("trace_id", r.TraceID)
	l = l.optional("error", r.Error)
	l = l.optional("phase", r.Phase)
	l = l.optional("fault", r.Fault)
	return append(l, "}\n"...)
}

// peer adds the addresses of the client and of the connection's other end.
func (l line) peer(r *Record) line {
	l = l.key("client_address")
	l = append(l, '"')
	switch {
	case r.ClientIP != "":
		l = l.escaped(r.ClientIP)
	case r.PeerAddress.IsValid():
		l = r.PeerAddress.Addr().AppendTo(l)
	}
	l = append(l, '"')
	l = l.key("peer_address")
	l = append(l, '"')
	if r.PeerAddress.IsValid() {
		l = r.PeerAddress.AppendTo(l)
	}
	return append(l, '"')
}

func (l line) key(key string) line {
	l = append(l, ',', '"')
	l = append(l, key...)
	return append(l, '"', ':')
}

func (l line) number(key string, value int64) line {
	return strconv.AppendInt(l.key(key), value, 10)
}

// millis adds a duration in milliseconds, to the microsecond.
func (l line) millis(key string, d time.Duration) line {
	l = l.key(key)
	micros := d.Microseconds()
	if micros < 0 {
		l, micros = append(l, '-'), -micros
	}
	l = strconv.AppendInt(l, micros/1000, 10)
	if rest := micros % 1000; rest != 0 {
		l = append(l, '.', byte('0'+rest/100), byte('0'+rest/10%10), byte('0'+rest%10))
		for l[len(l)-1] == '0' {
			l = l[:len(l)-1]
		}
	}
	return l
}

func (l line) optional(key, value string) line {
	if value == "" {
		return l
	}
	return l.text(key, value)
}

func (l line) text(key, value string) line {
	return AppendJSONString(l.key(key), value)
}

// AppendJSONString appends s as a quoted JSON string, without allocating.
func AppendJSONString(b []byte, s string) []byte {
	return append(line(append(b, '"')).escaped(s), '"')
}

// escaped adds a string as JSON wants it: control characters, quotes and
// backslashes escaped, invalid UTF-8 replaced, and U+2028 and U+2029 escaped,
// which end lines in JavaScript.
func (l line) escaped(s string) line {
	const hex = "0123456789abcdef"
	start := 0 // of what is not yet added
	for i := 0; i < len(s); {
		c := s[i]
		if c >= ' ' && c < utf8.RuneSelf && c != '"' && c != '\\' {
			i++
			continue
		}
		size := 1
		if c >= utf8.RuneSelf {
			var r rune
			if r, size = utf8.DecodeRuneInString(s[i:]); (r != utf8.RuneError || size > 1) && r != '\u2028' && r != '\u2029' {
				i += size
				continue
			}
		}
		l = append(l, s[start:i]...)
		switch {
		case size == 3:
			l = append(l, `\u202`...)
			l = append(l, hex[s[i+2]&0xf])
		case c >= utf8.RuneSelf:
			l = append(l, `\ufffd`...)
		case c == '"', c == '\\':
			l = append(l, '\\', c)
		case c == '\n':
			l = append(l, '\\', 'n')
		case c == '\r':
			l = append(l, '\\', 'r')
		case c == '\t':
			l = append(l, '\\', 't')
		default:
			l = append(l, '\\', 'u', '0', '0', hex[c>>4], hex[c&0xf])
		}
		i += size
		start = i
	}
	return append(l, s[start:]...)
}
