package authtest

import (
	"io"
	"net/http"
	"net/url"
	"strings"
	"testing"
)

func TestTokensAreActiveUntilRevoked(t *testing.T) {
	for _, options := range []Options{{}, {TLS: true, OpaqueTokens: true}} {
		p := NewProvider(t, options)
		token := p.AccessToken("ada", "orders.read")
		for _, want := range []string{`"scope":"openid orders.read"`, `{"active":false}`} {
			request, _ := http.NewRequest(http.MethodPost, p.Issuer+IntrospectionPath, strings.NewReader(url.Values{"token": {token}}.Encode()))
			request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
			request.SetBasicAuth(ClientID, url.QueryEscape(ClientSecret))
			response, err := p.Client.Do(request)
			if err != nil {
				t.Fatal(err)
			}
			body, _ := io.ReadAll(response.Body)
			response.Body.Close()
			if !strings.Contains(string(body), want) {
				t.Errorf("%+v: got %s, want %s", options, body, want)
			}
			p.Revoke("ada")
		}
	}
}
