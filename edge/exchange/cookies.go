package exchange

import "strings"

// Cookies yields the cookies of a request as "name=value", without the spaces around them (RFC 6265,
// section 4.2.1). HTTP/2 may split them into several fields (RFC 9113, section 8.2.3).
func (f *Fields) Cookies(yield func(pair string) bool) {
	for i := range f.list {
		for rest := f.list[i].Value; f.list[i].ID == FieldCookie && rest != ""; {
			var pair string
			pair, rest, _ = strings.Cut(rest, ";")
			if pair = strings.Trim(pair, " \t"); pair != "" && !yield(pair) {
				return
			}
		}
	}
}
