package exchange

// FieldID numbers the field names that codecs and the gateway look for on
// every request, so that the hot path compares numbers instead of strings.
type FieldID uint8

// The well-known field names.
const (
	FieldOther FieldID = iota // any name that is not listed below
	FieldHost
	FieldConnection
	FieldKeepAlive
	FieldProxyConnection
	FieldProxyAuthenticate
	FieldProxyAuthorization
	FieldTE
	FieldTrailer
	FieldTransferEncoding
	FieldUpgrade
	FieldContentLength
	FieldContentType
	FieldExpect
	FieldDate
	FieldServer
	FieldVia
	FieldRetryAfter
	FieldAuthorization
	FieldCookie
	FieldForwarded
	FieldXForwardedFor
	FieldXForwardedProto
	FieldXForwardedHost
	FieldXForwardedPort
	FieldXRealIP
	FieldXRequestID
	FieldXReleaseTag
	FieldXGrayExplain
	FieldXGrayDecision
	FieldXGrayHop
	FieldXGrayProbe
	FieldCDNLoop
	FieldTraceparent
	FieldTracestate
	FieldRateLimitRemaining
	FieldBaggage
	fieldCount
)

// FieldLookalike is a name that a server may confuse with a well-known one. CGI, WSGI and
// PHP replace every character except letters and digits by "_", so "x_real.ip" becomes
// the same variable as "X-Real-IP".
const FieldLookalike = fieldCount

// fieldNames holds the spelling that the gateway writes for each ID.
var fieldNames = [fieldCount]string{
	FieldOther:              "",
	FieldHost:               "Host",
	FieldConnection:         "Connection",
	FieldKeepAlive:          "Keep-Alive",
	FieldProxyConnection:    "Proxy-Connection",
	FieldProxyAuthenticate:  "Proxy-Authenticate",
	FieldProxyAuthorization: "Proxy-Authorization",
	FieldTE:                 "TE",
	FieldTrailer:            "Trailer",
	FieldTransferEncoding:   "Transfer-Encoding",
	FieldUpgrade:            "Upgrade",
	FieldContentLength:      "Content-Length",
	FieldContentType:        "Content-Type",
	FieldExpect:             "Expect",
	FieldDate:               "Date",
	FieldServer:             "Server",
	FieldVia:                "Via",
	FieldRetryAfter:         "Retry-After",
	FieldAuthorization:      "Authorization",
	FieldCookie:             "Cookie",
	FieldForwarded:          "Forwarded",
	FieldXForwardedFor:      "X-Forwarded-For",
	FieldXForwardedProto:    "X-Forwarded-Proto",
	FieldXForwardedHost:     "X-Forwarded-Host",
	FieldXForwardedPort:     "X-Forwarded-Port",
	FieldXRealIP:            "X-Real-IP",
	FieldXRequestID:         "X-Request-ID",
	FieldXReleaseTag:        "x-release-tag",
	FieldXGrayExplain:       "x-gray-explain",
	FieldXGrayDecision:      "x-gray-decision",
	FieldXGrayHop:           "x-gray-hop",
	FieldXGrayProbe:         "x-gray-probe",
	FieldCDNLoop:            "CDN-Loop",
	FieldTraceparent:        "traceparent",
	FieldTracestate:         "tracestate",
	FieldRateLimitRemaining: "X-RateLimit-Remaining",
	FieldBaggage:            "baggage",
}

// fieldSlots is a perfect hash table of the names, so a lookup costs one comparison. A
// test checks that no two names share a slot.
var fieldSlots = func() (slots [256]FieldID) {
	for id := FieldOther + 1; id < fieldCount; id++ {
		slots[fieldSlot(fieldNames[id])] = id
	}
	return slots
}()

// fieldSlot hashes a name of at least two bytes. Setting 0x20 folds letter case. The
// comparison in LookupField resolves any collision.
func fieldSlot(name string) uint8 {
	n := len(name)
	return uint8(n) + (name[0] | 0x20) + (name[n-2]|0x20)*3 + (name[n-1]|0x20)*5
}

// String returns the spelling that the gateway writes.
func (id FieldID) String() string {
	if id >= fieldCount {
		return ""
	}
	return fieldNames[id]
}

// LookupField returns the id of a name in any letter case, [FieldLookalike], or
// [FieldOther].
func LookupField(name string) FieldID {
	if len(name) < 2 {
		return FieldOther
	}
	id := fieldSlots[fieldSlot(name)]
	known := fieldNames[id]
	switch {
	case known == name:
		return id
	case len(known) != len(name) || !Lookalike(known, name):
		return FieldOther
	case EqualFold(known, name):
		return id
	}
	// fieldSlot uses no dash of a well-known name, so a lookalike has the same slot.
	return FieldLookalike
}

// Lookalike reports whether name equals known, ignoring letter case. Any character except
// a letter or digit matches a "-" in known.
func Lookalike(known, name string) bool {
	if len(known) != len(name) {
		return false
	}
	for i := range len(known) {
		if known[i] != name[i] && lower(known[i]) != lower(name[i]) && (known[i] != '-' || alphanumeric(name[i])) {
			return false
		}
	}
	return true
}

func alphanumeric(c byte) bool {
	return '0' <= c && c <= '9' || 'a' <= lower(c) && lower(c) <= 'z'
}
