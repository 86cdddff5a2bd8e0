package exchange

// EscapeNonASCII returns s with all bytes above 0x7f percent-encoded, or s
// itself if it has none. Some servers refuse such bytes in a request's target.
// Others take 0x85 and 0xa0, which occur in UTF-8, for white space and read
// another target.
func EscapeNonASCII(s string) string {
	count := 0
	for i := range len(s) {
		count += int(s[i] >> 7)
	}
	if count == 0 {
		return s
	}
	const digits = "0123456789ABCDEF"
	out := make([]byte, 0, len(s)+2*count)
	for i := range len(s) {
		if c := s[i]; c > 0x7f {
			out = append(out, '%', digits[c>>4], digits[c&15])
		} else {
			out = append(out, c)
		}
	}
	return string(out)
}
