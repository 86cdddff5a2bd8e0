package exchange_test

import (
	"slices"
	"testing"

	"github.com/grayfed/grayfed/edge/exchange"
)

// TestInvalidFieldNames: both codecs drop a field whose name is not a token, in requests
// and in responses. "X Real IP" has an ID, that of a lookalike.
func TestInvalidFieldNames(t *testing.T) {
	fill := func(header *exchange.Fields) {
		for _, name := range []string{"", " folded", "a b", "a:b", "Content-Length ", "X Real IP", "a\r\nb", "ä", "date", "other", "x_real_ip"} {
			header.Add(name, "1")
		}
	}
	check := func(t *testing.T, header *exchange.Fields) {
		var names []string
		for _, field := range header.All() {
			names = append(names, field.Name)
		}
		if want := []string{"date", "other", "x_real_ip"}; !slices.Equal(names, want) {
			t.Errorf("got fields %q, want %q", names, want)
		}
	}
	eachCodec(t, func(x *exchange.Exchange) {
		check(t, &x.Request.Header)
		x.Response.Status = 200
		fill(&x.Response.Header)
	}, func(t *testing.T, roundTrip func(*exchange.Exchange)) {
		x := &exchange.Exchange{Request: exchange.Request{Method: "GET", Path: "/"}}
		fill(&x.Request.Header)
		roundTrip(x)
		check(t, &x.Response.Header)
	})
}
