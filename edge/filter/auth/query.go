package auth

import (
	"strconv"
	"strings"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
)

// Parameter is like [Credentials] for a parameter of the query. The value is decoded, except for "+",
// which clients leave as it is in base64.
func Parameter(r *filter.Request, name string) (value string, _ Outcome) {
	count := 0
	for pair := range strings.SplitSeq(r.Request.Query, "&") {
		if isParameter(r, pair, name) {
			_, value, _ = strings.Cut(pair, "=")
			count++
		}
	}
	switch {
	case count > 1:
		return "", Malformed
	case value == "":
		return "", Missing
	}
	return unescape(r, value), Accepted
}

// RemoveParameter removes a parameter from the query, however its name is escaped. The others keep
// their order and spelling.
func RemoveParameter(r *filter.Request, name string) {
	query, found := r.Request.Query, false
	for pair := range strings.SplitSeq(query, "&") {
		found = found || isParameter(r, pair, name)
	}
	if !found {
		return
	}
	start := len(r.Text)
	for pair := range strings.SplitSeq(query, "&") {
		if !isParameter(r, pair, name) {
			r.Text = append(append(r.Text, pair...), '&')
		}
	}
	r.Request.Query = strings.TrimSuffix(exchange.View(r.Text[start:]), "&")
	r.Request.HasQuery = r.Request.Query != ""
}

func isParameter(r *filter.Request, pair, name string) bool {
	start := len(r.Text)
	key, _, _ := strings.Cut(pair, "=")
	is := unescape(r, key) == name
	r.Text = r.Text[:start]
	return is
}

// unescape decodes percent-encoding in the request's memory. It keeps broken escapes.
func unescape(r *filter.Request, text string) string {
	if !strings.Contains(text, "%") {
		return text
	}
	start := len(r.Text)
	for i := 0; i < len(text); i++ {
		c := text[i]
		if c == '%' && i+2 < len(text) {
			if n, err := strconv.ParseUint(text[i+1:i+3], 16, 8); err == nil {
				c, i = byte(n), i+2
			}
		}
		r.Text = append(r.Text, c)
	}
	return exchange.View(r.Text[start:])
}
