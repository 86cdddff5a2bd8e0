package admin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/registry"
)

const u1 = "/v1/services/user-service/instances/u-1"

var key1 = federation.Key{Service: "user-service", ID: "u-1"}

func heartbeat(c *api.Client) error {
	_, err := c.Heartbeat(context.Background(), key1)
	return err
}

// TestInstanceLifecycle goes through an instance's life with the Go client.
func TestInstanceLifecycle(t *testing.T) {
	r := newRig(t, nil)
	c := r.client()
	ctx := t.Context()
	if p := problemOfError(t, heartbeat(c)); p.Status != http.StatusNotFound || p.Type != api.ProblemNoInstance {
		t.Errorf("heartbeat of a stranger: %v", p)
	}
	first, err := c.Register(ctx, key1, api.Registration{Zone: "az1", Address: "10.0.0.7:8080", Version: "v1", Tags: map[string]string{"team": "users"}}, api.WriteOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if first.Weight != 100 || first.Protocol != "http/1.1" || time.Duration(first.TTL) != api.DefaultTTL || first.Region != "east" {
		t.Errorf("defaults: %+v", first)
	}
	if first.Revision != 1 || first.Owner != "az1-edge" || first.Stamp.Lamport != 7 || first.Tags["team"] != "users" || !first.Usable {
		t.Errorf("stored: %+v", first)
	}
	if i, err := c.Heartbeat(ctx, key1); err != nil || i == nil || i.Address != "10.0.0.7:8080" || !slices.Equal(r.registry.heard(), []federation.Key{key1}) {
		t.Errorf("heartbeat: %v, heard %v", err, r.registry.heard())
	}

	zero, static := 0, federation.Duration(0)
	second, err := c.Register(ctx, key1, api.Registration{Zone: "az1", Address: "10.0.0.7:8080", Weight: &zero, TTL: &static}, api.WriteOptions{IfMatch: first.Revision})
	if err != nil {
		t.Fatal(err)
	}
	if second.Weight != 0 || second.TTL != 0 || second.Version != "" {
		t.Errorf("an explicit 0 is no default, and a registration replaces the whole: %+v", second)
	}
	_, err = c.Register(ctx, key1, api.Registration{Zone: "az1", Address: "10.0.0.8:8080"}, api.WriteOptions{IfMatch: first.Revision})
	if p := problemOfError(t, err); p.Status != http.StatusPreconditionFailed || p.Type != api.ProblemRevision {
		t.Errorf("an old revision: %v", p)
	}

	r.catalog.ObserveHealth(time.Now(),
		federation.HealthRecord{Subject: key1, Observer: "az1-edge", Incarnation: 1, Seq: 1, Status: federation.Recovering, Percent: 40, Reason: "GET /healthz: 404"},
		federation.HealthRecord{Subject: key1, Observer: "az2-edge", Incarnation: 1, Seq: 1, Status: federation.Unhealthy, Reason: "GET /healthz: 503"})
	list, err := c.Instances(ctx, "user-service")
	if err != nil || len(list.Instances) != 1 {
		t.Fatalf("list %+v, %v", list, err)
	}
	got := list.Instances[0]
	health := api.Health{
		Status: "recovering", Percent: 40, Source: "own", Observer: "az1-edge", Reason: "GET /healthz: 404",
		OtherObservers: []api.Observation{{Edge: "az2-edge", Status: "unhealthy", Reason: "GET /healthz: 503"}},
	}
	if !reflect.DeepEqual(got.Health, health) || got.InFlight != 5 || got.Usable || got.Revision != 2 {
		t.Errorf("listed as %+v", got)
	}

	weighed, err := c.Update(ctx, key1, federation.InstanceUpdate{Weight: new(7)}, api.WriteOptions{IfMatch: 2})
	if err != nil || weighed.Weight != 7 || *weighed.RegisteredWeight != 0 || !weighed.Usable {
		t.Errorf("with another weight: %+v, %v", weighed, err)
	}
	if one, err := c.Instance(ctx, key1); err != nil || one.Weight != 7 || one.Revision != 3 {
		t.Errorf("asked for alone: %+v, %v", one, err)
	}
	drained, err := c.Update(ctx, key1, drain, api.WriteOptions{})
	if err != nil || !drained.Draining || drained.Usable || drained.Health.Percent != 40 {
		t.Errorf("drained: %+v, %v", drained, err)
	}
	if _, err := c.Deregister(ctx, key1, api.WriteOptions{IfMatch: 1}); problemOfError(t, err).Status != http.StatusPreconditionFailed {
		t.Errorf("delete of an old revision: %v", err)
	}
	if queued, err := c.Deregister(ctx, key1, api.WriteOptions{IfMatch: drained.Revision}); err != nil || queued {
		t.Errorf("delete: queued %t, %v", queued, err)
	}
	if _, err := c.Deregister(ctx, key1, api.WriteOptions{}); problemOfError(t, err).Status != http.StatusNotFound {
		t.Errorf("delete of what is gone: %v", err)
	}
	if list, err := c.Instances(ctx, "user-service"); err != nil || list.Instances == nil || len(list.Instances) != 0 {
		t.Errorf("after the end: %+v, %v", list, err)
	}
}

func TestRegistrationStatusAndETag(t *testing.T) {
	r := newRig(t, nil)
	const body = `{"zone":"az1","address":"10.0.0.7:8080"}`
	for n, want := range []struct {
		status int
		etag   string
	}{{http.StatusCreated, `"1"`}, {http.StatusOK, `"2"`}} {
		if got := r.send(http.MethodPut, u1, body); got.StatusCode != want.status || got.Header.Get("ETag") != want.etag {
			t.Errorf("registration %d: %s, ETag %s, want %v", n+1, got.Status, got.Header.Get("ETag"), want)
		}
	}
	if got := r.send(http.MethodPatch, u1, `{"draining":true}`, "If-Match", `"2"`); got.StatusCode != http.StatusOK || got.Header.Get("ETag") != `"3"` {
		t.Errorf("drain: %s, ETag %s", got.Status, got.Header.Get("ETag"))
	}
	if got := r.send(http.MethodPost, u1+"/heartbeat", "", "Content-Type", "application/json"); got.StatusCode != http.StatusOK {
		t.Errorf("heartbeat: %s %q", got.Status, got.body)
	}
	r.registry.mu.Lock()
	r.registry.queue = true
	r.registry.mu.Unlock()
	if got := r.send(http.MethodPut, u1, body); got.StatusCode != http.StatusAccepted || got.Header.Get("ETag") != "" {
		t.Errorf("queued: %s, ETag %s", got.Status, got.Header.Get("ETag"))
	}
	if got := r.send(http.MethodDelete, u1, ""); got.StatusCode != http.StatusAccepted || strings.TrimSpace(string(got.body)) != `{"queued":true}` {
		t.Errorf("queued removal: %s %s", got.Status, got.body)
	}
	if queued, err := r.client().Deregister(t.Context(), key1, api.WriteOptions{}); err != nil || !queued {
		t.Errorf("queued removal: %t, %v", queued, err)
	}
}

// TestRegionOfAZone: an instance is put in the region of an edge of its zone.
func TestRegionOfAZone(t *testing.T) {
	r := newRig(t, nil)
	r.catalog.PutEdge(federation.Edge{ID: "az3-edge", Locality: federation.Locality{Zone: "az3", Region: "south"}})
	for zone, want := range map[string]string{"az1": "east", "az3": "south", "az9": ""} {
		got, err := r.client().Register(t.Context(), key1, api.Registration{Zone: zone, Address: "10.0.0.7:8080"}, api.WriteOptions{})
		if err != nil || got.Region != want {
			t.Errorf("zone %s: region %q, %v", zone, got.Region, err)
		}
	}
	got, err := r.client().Register(t.Context(), key1, api.Registration{Zone: "az3", Region: "west", Address: "10.0.0.7:8080"}, api.WriteOptions{})
	if err != nil || got.Region != "west" {
		t.Errorf("a region of its own: %+v, %v", got, err)
	}
}

func TestBadRegistrations(t *testing.T) {
	r := newRig(t, nil)
	r.catalog.SetAddressPolicy(federation.NewAddressPolicy(map[netip.AddrPort]string{netip.MustParseAddrPort("10.0.0.2:9081"): "edge az2-edge"}))
	with := func(member string) string { return `{"zone":"az1","address":"10.0.0.7:8080",` + member + `}` }
	at := func(address string) string { return `{"zone":"az1","address":"` + address + `"}` }
	for name, c := range map[string]struct {
		body   string
		fields []string
	}{
		"nothing":                    {`{}`, []string{"address", "zone"}},
		"a zone with a space":        {`{"zone":"a z","address":"10.0.0.7:80"}`, []string{"zone"}},
		"a long version":             {with(`"version":"` + strings.Repeat("v", 129) + `"`), []string{"version"}},
		"a name for an address":      {at("example.com:80"), []string{"address"}},
		"no port":                    {at("10.0.0.7"), []string{"address"}},
		"outside the CIDRs":          {at("192.168.1.1:80"), []string{"address"}},
		"link-local":                 {at("169.254.1.1:80"), []string{"address"}},
		"the metadata service":       {at("169.254.169.254:80"), []string{"address"}},
		"its v4-mapped form":         {at("[::ffff:169.254.169.254]:80"), []string{"address"}},
		"an edge's API":              {at("10.0.0.2:9081"), []string{"address"}},
		"that in its v4-mapped form": {at("[::ffff:10.0.0.2]:9081"), []string{"address"}},
		"a weight of 1001":           {with(`"weight":1001`), []string{"weight"}},
		"a negative weight":          {with(`"weight":-1`), []string{"weight"}},
		"half a weight":              {with(`"weight":0.5`), []string{"weight"}},
		"a weight in text":           {with(`"weight":"100"`), []string{"weight"}},
		"no weight but null":         {with(`"weight":null`), []string{"weight"}},
		"a strange protocol":         {with(`"protocol":"gopher"`), []string{"protocol"}},
		"a ttl without unit":         {with(`"ttl":"15"`), []string{"ttl"}},
		"a ttl as a number":          {with(`"ttl":15`), []string{"ttl"}},
		"a short ttl":                {with(`"ttl":"10ms"`), []string{"ttl"}},
		"a long ttl":                 {with(`"ttl":"25h"`), []string{"ttl"}},
		"a relative health path":     {with(`"health_path":"healthz"`), []string{"health_path"}},
		"tags that are a list":       {with(`"tags":["a"]`), []string{"tags"}},
		"a tag that is a number":     {with(`"tags":{"a":1}`), []string{"tags.a"}},
		"a tag that is null":         {with(`"tags":{"a":null}`), []string{"tags.a"}},
		"a tag twice":                {with(`"tags":{"a":"1","a":"2"}`), []string{"tags.a"}},
		"a tag with a newline":       {with(`"tags":{"a":"b\nc"}`), []string{"tags.a"}},
		"33 tags":                    {with(`"tags":{` + manyTags(33) + `}`), []string{"tags"}},
		"an unknown field":           {with(`"wieght":10`), []string{"wieght"}},
		"the owner":                  {with(`"owner":"az2-edge"`), []string{"owner"}},
		"another letter case":        {with(`"Version":"v1"`), []string{"Version"}},
		"a field twice":              {with(`"zone":"az2"`), []string{"zone"}},
		"another id":                 {with(`"id":"u-2"`), []string{"id"}},
		"another service":            {with(`"service":"other"`), []string{"service"}},
		"draining as text":           {with(`"draining":"yes"`), []string{"draining"}},
		"three at once":              {`{"zone":"az1","address":"10.0.0.7:80","weight":"x","x":1,"ttl":"1ms"}`, []string{"ttl", "weight", "x"}},
	} {
		got := r.send(http.MethodPut, u1, c.body)
		p := got.problem(t)
		var fields []string
		for _, e := range p.Errors {
			fields = append(fields, e.Field)
			if e.Found == "" || e.Allowed == "" {
				t.Errorf("%s: %+v does not say what was found and what is allowed", name, e)
			}
		}
		slices.Sort(fields)
		if p.Status != http.StatusUnprocessableEntity || p.Type != api.ProblemFields || !slices.Equal(fields, c.fields) {
			t.Errorf("%s: %s\ngot %v of %s, want 422 and %v", name, c.body, fields, got.body, c.fields)
		}
	}
	for _, path := range []string{"/v1/services/user%20service/instances/u-1", "/v1/services/user-service/instances/" + strings.Repeat("u", 129)} {
		if p := r.send(http.MethodPut, path, at("10.0.0.7:80")).problem(t); p.Status != http.StatusUnprocessableEntity || len(p.Errors) != 1 {
			t.Errorf("PUT %s: %v", path, p)
		}
	}
	for _, request := range [][2]string{{http.MethodDelete, ""}, {http.MethodGet, ""}, {http.MethodPost, "/heartbeat"}} {
		if p := r.send(request[0], "/v1/services/user%20service/instances/u-1"+request[1], "").problem(t); p.Status != http.StatusNotFound {
			t.Errorf("%s of a name that no instance can have: %v", request, p)
		}
	}
	if n := r.registry.called(); n != 0 {
		t.Errorf("the registry was called %d times", n)
	}
	if got := r.send(http.MethodPut, u1, with(`"id":"u-1","service":"user-service","ttl":"0s","tags":{`+manyTags(32)+`}`)); got.StatusCode != http.StatusCreated {
		t.Errorf("a good one: %s %s", got.Status, got.body)
	}
}

func manyTags(n int) string {
	tags := make([]string, n)
	for i := range n {
		tags[i] = fmt.Sprintf(`"t%d":"x"`, i)
	}
	return strings.Join(tags, ",")
}

func TestBadBodies(t *testing.T) {
	r := newRig(t, nil)
	const good = `{"zone":"az1","address":"10.0.0.7:8080"}`
	padded := func(n int) string { return good + strings.Repeat(" ", n-len(good)) }
	for name, c := range map[string]struct {
		body   string
		header []string
		status int
		says   string
	}{
		"none":                  {"", nil, http.StatusBadRequest, "found none"},
		"a list":                {`[1]`, nil, http.StatusBadRequest, "a JSON object"},
		"null":                  {`null`, nil, http.StatusBadRequest, "a JSON object"},
		"cut short":             {`{"zone":`, nil, http.StatusBadRequest, "line 1, column 8"},
		"a comma too many":      {"{\n  \"zone\": \"az1\",\n}", nil, http.StatusBadRequest, "line 3, column 1"},
		"two objects":           {good + good, nil, http.StatusBadRequest, "line 1, column 41"},
		"form":                  {good, []string{"Content-Type", "application/x-www-form-urlencoded"}, http.StatusUnsupportedMediaType, "x-www-form-urlencoded"},
		"no type":               {good, []string{"Content-Type", ""}, http.StatusUnsupportedMediaType, "application/json"},
		"latin1":                {good, []string{"Content-Type", "application/json; charset=latin1"}, http.StatusUnsupportedMediaType, "latin1"},
		"gzip":                  {good, []string{"Content-Encoding", "gzip"}, http.StatusUnsupportedMediaType, "gzip"},
		"64 KiB and one byte":   {padded(api.MaxBody + 1), nil, http.StatusRequestEntityTooLarge, "65536"},
		"a megabyte":            {padded(1 << 20), nil, http.StatusRequestEntityTooLarge, "65536"},
		"a list of etags":       {good, []string{"If-Match", `"1", "2"`}, http.StatusBadRequest, ""},
		"a weak etag":           {good, []string{"If-Match", `W/"1"`}, http.StatusBadRequest, ""},
		"an etag without quote": {good, []string{"If-Match", `1`}, http.StatusBadRequest, ""},
		"any etag":              {good, []string{"If-Match", `*`}, http.StatusBadRequest, ""},
		"another's etag":        {good, []string{"If-Match", `"abc"`}, http.StatusPreconditionFailed, ""},
		"revision 0":            {good, []string{"If-Match", `"0"`}, http.StatusPreconditionFailed, ""},
		"if none match":         {good, []string{"If-None-Match", `*`}, http.StatusBadRequest, ""},
	} {
		got := r.send(http.MethodPut, u1, c.body, c.header...)
		if p := got.problem(t); p.Status != c.status || !strings.Contains(p.Detail, c.says) {
			t.Errorf("%s: %s", name, got.body)
		}
	}
	for method, path := range map[string]string{http.MethodPost: u1 + "/heartbeat", http.MethodDelete: u1, http.MethodPatch: u1} {
		if p := r.send(method, path, `{"force":true}`).problem(t); p.Status != http.StatusUnprocessableEntity || len(p.Errors) != 1 || p.Errors[0].Field != "force" {
			t.Errorf("%s ignores its body: %v", method, p)
		}
	}
	if n := r.registry.called(); n != 0 {
		t.Errorf("the registry was called %d times", n)
	}
	for _, kind := range []string{"application/json", "application/json; charset=UTF-8", "Application/JSON"} {
		if got := r.send(http.MethodPut, u1, padded(api.MaxBody), "Content-Type", kind); got.StatusCode >= 300 {
			t.Errorf("a body of exactly 64 KiB as %s: %s", kind, got.body)
		}
	}
}

// TestBodyWithoutLengthIsBounded: chunked, so that no Content-Length tells.
func TestBodyWithoutLengthIsBounded(t *testing.T) {
	r := newRig(t, nil)
	request, err := http.NewRequestWithContext(t.Context(), http.MethodPut, r.base+u1, struct{ *strings.Reader }{strings.NewReader(strings.Repeat(" ", 1<<20))})
	if err != nil {
		t.Fatal(err)
	}
	request.ContentLength = -1
	request.Header.Set("Content-Type", api.ContentTypeJSON)
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	_ = response.Body.Close()
	if response.StatusCode != http.StatusRequestEntityTooLarge || !response.Close {
		t.Errorf("answered %s, closes: %t", response.Status, response.Close)
	}
}

func TestRegistryErrors(t *testing.T) {
	r := newRig(t, nil)
	const body = `{"zone":"az1","address":"10.0.0.7:8080"}`
	for _, c := range []struct {
		err    error
		status int
		kind   api.ProblemType
	}{
		{fmt.Errorf("register: %w", &registry.OwnedError{Owner: "az2-edge"}), http.StatusConflict, api.ProblemOwned},
		{fmt.Errorf("register: %w", registry.ErrConflict), http.StatusConflict, api.ProblemConflict},
		{fmt.Errorf("register: %w", registry.ErrPreconditionFailed), http.StatusPreconditionFailed, api.ProblemRevision},
		{fmt.Errorf("register: %w", registry.ErrUnavailable), http.StatusServiceUnavailable, api.ProblemUnavailable},
		{fmt.Errorf("drain: %w", registry.ErrNotFound), http.StatusNotFound, api.ProblemNoInstance},
		{federation.FieldErrors{{Field: "protocol", Found: "x", Allowed: "y"}}, http.StatusUnprocessableEntity, api.ProblemFields},
		{errors.New("password is hunter2"), http.StatusInternalServerError, api.ProblemBlank},
	} {
		r.registry.refuse(c.err)
		for _, request := range [][3]string{
			{http.MethodPut, u1, body}, {http.MethodDelete, u1, ""},
			{http.MethodPost, u1 + "/heartbeat", ""}, {http.MethodPatch, u1, `{"draining":true}`},
		} {
			got := r.send(request[0], request[1], request[2])
			p := got.problem(t)
			if p.Status != c.status || p.Type != c.kind {
				t.Errorf("%s %s with %v: %s", request[0], request[1], c.err, got.body)
			}
			if strings.Contains(string(got.body), "hunter2") {
				t.Errorf("an internal error was told: %s", got.body)
			}
			if (c.kind == api.ProblemOwned) != (p.Owner == "az2-edge") {
				t.Errorf("owner of %v: %q", c.err, p.Owner)
			}
			if retry := got.Header.Get("Retry-After"); (retry != "") != (c.status == http.StatusServiceUnavailable) {
				t.Errorf("Retry-After of %v: %q", c.err, retry)
			}
		}
	}
}

func FuzzRegistration(f *testing.F) {
	for _, seed := range []string{
		`{"zone":"az1","address":"10.0.0.7:8080"}`,
		`{"zone":"az1","address":"10.0.0.7:8080","tags":{"a":"b"},"weight":1,"ttl":"1s","draining":true}`,
		`{"tags":{"a":null,"a":"b"},"weight":1e9,"ttl":9}`, `[]`, `{"a":{"b":[`, "", "\xff", `{"address":"[::ffff:169.254.169.254]:80","zone":"\ud800"}`,
	} {
		f.Add([]byte(seed))
	}
	s := &Server{
		opts: Options{
			Catalog: federation.NewCatalog(federation.CatalogOptions{}), Self: federation.Edge{Locality: federation.Locality{Zone: "az1", Region: "east"}},
			AllowedAddresses: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")},
		},
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		i, err := s.registration(key1, data)
		if err == nil {
			if i.Key != key1 || i.Validate() != nil || !strings.Contains(i.Address, "10.") || !json.Valid(data) {
				t.Fatalf("accepted %q as %+v", data, i)
			}
			return
		}
		p, internal := problemOf(err)
		if internal || p.Status != http.StatusBadRequest && p.Status != http.StatusUnprocessableEntity {
			t.Fatalf("%q: %v", data, err)
		}
		if p.Status == http.StatusUnprocessableEntity && (len(p.Errors) == 0 || len(p.Errors) > maxFieldErrors) {
			t.Fatalf("%q names %d fields", data, len(p.Errors))
		}
	})
}

// TestRejectedHeartbeatsAreNoted: an instance whose token or registration is not accepted is not
// silent. A request that is no heartbeat says nothing about it.
func TestRejectedHeartbeatsAreNoted(t *testing.T) {
	s := newSecured(t)
	for name, c := range map[string]struct {
		method, path, body, token string
		noted                     bool
	}{
		"heartbeat with an old token":            {http.MethodPost, u1 + "/heartbeat", "", "0123456789abcdef", true},
		"heartbeat with a token for reading":     {http.MethodPost, u1 + "/heartbeat", "", readToken, true},
		"registration with an old token":         {http.MethodPut, u1, body1, "0123456789abcdef", true},
		"registration with an address not taken": {http.MethodPut, u1, `{"zone":"az1","address":"192.0.2.1:80"}`, writeToken, true},
		"registration that is no JSON":           {http.MethodPut, u1, "{", writeToken, true},
		"accepted heartbeat of a stranger":       {http.MethodPost, u1 + "/heartbeat", "", writeToken, false},
		"refused read":                           {http.MethodGet, u1, "", "0123456789abcdef", false},
		"refused delete":                         {http.MethodDelete, u1, "", "0123456789abcdef", false},
		"refused request for what is not there":  {http.MethodPost, u1 + "/heartbeats", "", "0123456789abcdef", false},
	} {
		s.registry.mu.Lock()
		s.registry.refused = nil
		s.registry.mu.Unlock()
		s.ask(c.method, c.path, c.body, c.token)
		s.registry.mu.Lock()
		if noted := slices.Equal(s.registry.refused, []federation.Key{key1}); noted != c.noted {
			t.Errorf("%s: noted %v", name, s.registry.refused)
		}
		s.registry.mu.Unlock()
	}
}

// TestFullServiceTakesNoNewInstance: one token cannot fill etcd.
func TestFullServiceTakesNoNewInstance(t *testing.T) {
	r := newRig(t, func(o *Options) { o.MaxInstances = 2 })
	register := func(path string) *answer { return r.send(http.MethodPut, path, body1) }
	const u2, u3 = "/v1/services/user-service/instances/u-2", "/v1/services/user-service/instances/u-3"
	for _, path := range []string{u1, u2} {
		if got := register(path); got.StatusCode != http.StatusCreated {
			t.Fatalf("%s: %s %s", path, got.Status, got.body)
		}
	}
	p := register(u3).problem(t)
	if p.Status != http.StatusForbidden || p.Type != api.ProblemLimit || !strings.Contains(p.Detail, "registration.max_instances_per_service") {
		t.Errorf("a third instance: %v", p)
	}
	if got := register(u1); got.StatusCode != http.StatusOK {
		t.Errorf("one that is registered: %s %s", got.Status, got.body)
	}
	if got := register("/v1/services/other/instances/u-1"); got.StatusCode != http.StatusCreated {
		t.Errorf("another service: %s %s", got.Status, got.body)
	}
	if got := r.send(http.MethodDelete, u2, ""); got.StatusCode != http.StatusNoContent {
		t.Fatalf("%s %s", got.Status, got.body)
	}
	if got := register(u3); got.StatusCode != http.StatusCreated {
		t.Errorf("after one has gone: %s %s", got.Status, got.body)
	}
}
