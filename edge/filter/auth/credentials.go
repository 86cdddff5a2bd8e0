package auth

import (
	"strings"

	"github.com/grayfed/grayfed/edge/exchange"
)

// Credentials returns what follows a scheme such as "Bearer" in a header, or the header's whole value
// if scheme is empty. The outcome is Accepted if there is such a value, and otherwise Missing. It is Malformed
// if the header is repeated in any spelling, because the upstream might read the other one.
func Credentials(header *exchange.Fields, name, scheme string) (value string, _ Outcome) {
	count := 0
	for i := range header.Len() {
		if field := header.At(i); exchange.Lookalike(name, field.Name) {
			if count++; exchange.EqualFold(name, field.Name) {
				value = field.Value
			}
		}
	}
	if count > 1 {
		return "", Malformed
	}
	if n := len(scheme); n > 0 {
		if len(value) <= n || value[n] != ' ' || !exchange.EqualFold(value[:n], scheme) {
			return "", Missing
		}
		value = strings.TrimLeft(value[n:], " ")
	}
	if value == "" {
		return "", Missing
	}
	return value, Accepted
}
