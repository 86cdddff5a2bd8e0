package exchange

import (
	"slices"
	"strings"
)

// KeepTrailers drops the fields that must not come in a trailer because they frame,
// route, authenticate or modify the message: RFC 9110, section 6.5.1. It also drops all
// well-known fields and their lookalikes, because endpoints trust the gateway to have
// checked them.
func (f *Fields) KeepTrailers() {
	f.list = slices.DeleteFunc(f.list, func(field Field) bool { return field.ID != FieldOther || forbiddenTrailer(field.Name) })
}

func forbiddenTrailer(name string) bool {
	lowered := strings.ToLower(name)
	for _, prefix := range [...]string{"content-", "if-", "x-forwarded-"} {
		if strings.HasPrefix(lowered, prefix) {
			return true
		}
	}
	switch lowered {
	case "age", "cache-control", "expires", "location", "max-forwards", "pragma", "range",
		"set-cookie", "vary", "warning", "www-authenticate", "accept-encoding", "accept-ranges":
		return true
	}
	return false
}
