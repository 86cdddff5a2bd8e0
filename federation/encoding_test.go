package federation_test

import (
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/grayfed/grayfed/federation"
)

func full() *federation.Instance {
	return &federation.Instance{
		Key:      federation.Key{Service: "user-service", ID: "u-1"},
		Locality: federation.Locality{Cluster: "c1", Zone: "az1", Region: "east"},
		Address:  "10.0.0.7:8080", Version: "v2-beta",
		Tags:   map[string]string{"track": "canary", "note": `a "quoted" {brace}, [and] \ more`},
		Weight: 100, Capacity: 64, Protocol: federation.HTTP1, HealthPath: "/healthz", Draining: true,
		Owner: "edge-1", TTL: federation.Duration(10 * time.Second), Stale: true, OrphanedAt: time.Unix(7, 0).UTC(),
		Stamp: federation.Stamp{Lamport: 9, Origin: "edge-1"},
	}
}

func TestStoredFormRoundTrip(t *testing.T) {
	want := full()
	data, err := federation.EncodeInstance(want)
	if err != nil {
		t.Fatal(err)
	}
	got, err := federation.DecodeInstance(data)
	if err != nil {
		t.Fatal(err)
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got  %+v\nwant %+v", got, want)
	}
}

func TestStoredFormKeepsUnknownFields(t *testing.T) {
	data, err := federation.EncodeInstance(full())
	if err != nil {
		t.Fatal(err)
	}
	newer := strings.Replace(string(data), `{"schema":1`, `{"mesh":{"weight":[1,2]},"schema":1,"Draining2":true`, 1)
	i, err := federation.DecodeInstance([]byte(newer))
	if err != nil {
		t.Fatal(err)
	}
	i.Draining = false
	rewritten, err := federation.EncodeInstance(i)
	if err != nil {
		t.Fatal(err)
	}
	for _, part := range []string{`"mesh":{"weight":[1,2]}`, `"Draining2":true`} {
		if !strings.Contains(string(rewritten), part) {
			t.Errorf("a rewrite lost %s: %s", part, rewritten)
		}
	}
	if strings.Contains(string(rewritten), `"draining":true`) {
		t.Error("the rewrite kept the old value of a known field")
	}
}

func TestStoredFormRefusesOtherSchemas(t *testing.T) {
	if _, err := federation.DecodeInstance([]byte(`{"schema":2}`)); !errors.Is(err, federation.ErrSchema) {
		t.Errorf("a newer schema: %v", err)
	}
	if _, err := federation.DecodeInstance([]byte(`{}`)); err == nil {
		t.Error("a value without schema was taken")
	}
}

func FuzzDecodeInstance(f *testing.F) {
	data, err := federation.EncodeInstance(full())
	if err != nil {
		f.Fatal(err)
	}
	f.Add(data)
	f.Add([]byte(`{"schema":1,"service":"s","\u0069d":"x","x":{"service":1}}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		i, err := federation.DecodeInstance(data)
		if err != nil {
			return
		}
		again, err := federation.EncodeInstance(i)
		if err != nil {
			return // a year that RFC 3339 cannot write
		}
		back, err := federation.DecodeInstance(again)
		if err != nil {
			t.Fatalf("%q was written back as %q: %v", data, again, err)
		}
		if back.Key != i.Key || back.Stamp != i.Stamp || len(back.Unknown) != len(i.Unknown) {
			t.Fatalf("%+v became %+v", i, back)
		}
	})
}

// TestLargestRecord: 20,000 of them, which is what one token may register by default, have to
// leave room in etcd's default quota of 2 GB.
func TestLargestRecord(t *testing.T) {
	for _, text := range []string{"<", `"`, `\`, "x"} {
		i, name := full(), strings.Repeat("n", federation.MaxNameLength)
		i.Service, i.ID, i.Cluster, i.Zone, i.Region, i.Version, i.Owner, i.Stamp.Origin = name, name, name, name, name, name, name, name
		i.HealthPath = "/" + strings.Repeat(text, federation.MaxPathLength-1)
		i.Tags = make(map[string]string)
		for n := range federation.MaxTags {
			tag := fmt.Sprintf("t%02d", n)
			i.Tags[tag] = strings.Repeat(text, 4096/federation.MaxTags-len(tag))
		}
		if err := i.Validate(); err != nil {
			t.Fatal(err)
		}
		if data, err := federation.EncodeInstance(i); err != nil || len(data) > 12<<10 {
			t.Errorf("with %s: %d bytes, error %v", text, len(data), err)
		}
		i.Tags["t00"] += text
		if i.Validate() == nil {
			t.Error("more tags are valid")
		}
	}
}

func TestValidateNamesEveryField(t *testing.T) {
	if err := full().Validate(); err != nil {
		t.Fatalf("a good instance: %v", err)
	}
	cases := map[string]func(*federation.Instance){
		"service":    func(i *federation.Instance) { i.Service = "" },
		"id":         func(i *federation.Instance) { i.ID = strings.Repeat("x", 129) },
		"zone":       func(i *federation.Instance) { i.Zone = "az 1" },
		"cluster":    func(i *federation.Instance) { i.Cluster = "-x" },
		"region":     func(i *federation.Instance) { i.Region = "a/b" },
		"version":    func(i *federation.Instance) { i.Version = "v2\n" },
		"address":    func(i *federation.Instance) { i.Address = "example.com:80" },
		"weight":     func(i *federation.Instance) { i.Weight = -1 },
		"capacity":   func(i *federation.Instance) { i.Capacity = 1_000_001 },
		"protocol":   func(i *federation.Instance) { i.Protocol = "gopher" },
		"ttl":        func(i *federation.Instance) { i.TTL = federation.Duration(time.Millisecond) },
		"healthPath": func(i *federation.Instance) { i.HealthPath = "healthz" },
		"tags":       func(i *federation.Instance) { i.Tags = map[string]string{"": "x"} },
		"tags.team":  func(i *federation.Instance) { i.Tags = map[string]string{"team": strings.Repeat("x", 257)} },
	}
	for field, spoil := range cases {
		i := full()
		spoil(i)
		errs, ok := errors.AsType[federation.FieldErrors](i.Validate())
		if !ok || len(errs) != 1 || errs[0].Field != field || errs[0].Allowed == "" {
			t.Errorf("%s: %v", field, errs)
		}
	}
	two := full()
	two.Service, two.Weight = "", 1001
	if errs, _ := errors.AsType[federation.FieldErrors](two.Validate()); len(errs) != 2 {
		t.Errorf("two bad fields reported as %v", errs)
	}
}

// Older edges do not read the attribution, and all edges must see the same instances.
func TestUnreadableAttributionIsIgnored(t *testing.T) {
	i, err := federation.DecodeInstance([]byte(`{"schema":1,"stamp":{"lamport":9,"origin":"edge-1","author":{},"time":"noon"}}`))
	if err != nil || i.Stamp != full().Stamp {
		t.Errorf("got %+v, %v", i, err)
	}
}
