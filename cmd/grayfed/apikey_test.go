package main

import (
	"encoding/json"
	"io"
	"strings"
	"testing"

	"github.com/grayfed/grayfed/edge/filter/auth/apikey"
	"github.com/grayfed/grayfed/edge/filter/auth/methodtest"
)

func TestAPIKeyPrintsAnEntryThatAcceptsIt(t *testing.T) {
	var out strings.Builder
	if code := run(t.Context(), strings.Fields("api-key acme --claim plan=pro --for 1h -o json"), &out, io.Discard); code != exitOK {
		t.Fatalf("exit code %d", code)
	}
	var made struct {
		Key   string
		Entry apikey.Key
	}
	if err := json.Unmarshal([]byte(out.String()), &made); err != nil || made.Entry.Expires == "" {
		t.Fatalf("%s: %v", &out, err)
	}
	method := methodtest.Build(t, apikey.Options{Header: "Key", Keys: []apikey.Key{made.Entry}})
	if got := method.Authenticate(methodtest.Request("", "Key: "+made.Key)); got.Identity.Claim("plan") != "pro" {
		t.Errorf("got %+v", got)
	}
	for _, wrong := range []string{"api-key", "api-key a --for 0s", "api-key a --claim sub=root"} {
		if code := run(t.Context(), strings.Fields(wrong), io.Discard, io.Discard); code != exitUsage {
			t.Errorf("%s: exit code %d", wrong, code)
		}
	}
}
