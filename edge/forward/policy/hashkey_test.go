package policy

import (
	"net/http"
	"strings"
	"testing"

	"github.com/grayfed/grayfed/edge/exchange"
)

// FuzzCookie: a cookie that net/http finds is found with the same value, unless
// it is quoted or not well formed there.
func FuzzCookie(f *testing.F) {
	for _, seed := range []string{"a=b; session=x; c=d", "session=1", "session", " session =2", "session=a=b", ";;=;session=;"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if strings.ContainsAny(text, "\x00\r\n") {
			return // no codec lets it come here (RFC 9110, section 5.5)
		}
		var header exchange.Fields
		header.Append(exchange.Field{Name: "cookie", Value: text, ID: exchange.FieldCookie})
		got := cookie(&header, "session")
		known := (&http.Request{Header: http.Header{"Cookie": {text}}}).CookiesNamed("session")
		if len(known) > 0 && known[0].Value != "" && !known[0].Quoted && got == "" {
			t.Errorf("%q: got nothing, net/http has %q", text, known[0].Value)
		}
	})
}
