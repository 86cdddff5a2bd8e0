package http2

import (
	"strconv"
	"strings"
	"testing"

	"golang.org/x/net/http2/hpack"
)

// TestStaticTable: every name has a slot of its own, and a decoder reads what was encoded.
func TestStaticTable(t *testing.T) {
	decodes := func(block []byte, name, value string) {
		fields, err := hpack.NewDecoder(tableSize, nil).DecodeFull(block)
		if err != nil || len(fields) != 1 || fields[0].Name != name || fields[0].Value != value {
			t.Errorf("%s: %s was decoded as %v, %v", name, value, fields, err)
		}
	}
	for index, name := range staticNames {
		if name == "" {
			continue
		}
		if got := staticIndex(strings.ToUpper(name)); int(got) != index {
			t.Errorf("%s has index %d, want %d", name, got, index)
		}
		decodes(appendField(nil, name, "a"), name, "a")
	}
	for status := 100; status < 600; status++ {
		decodes(appendStatus(nil, status), ":status", strconv.Itoa(status))
	}
}
