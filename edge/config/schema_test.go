package config_test

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"go.yaml.in/yaml/v3"

	"github.com/grayfed/grayfed/edge/config"
)

// compile makes a validator, which also checks the schema itself.
func compile(t *testing.T, text []byte) *jsonschema.Schema {
	t.Helper()
	plain, err := jsonschema.UnmarshalJSON(bytes.NewReader(text))
	if err != nil {
		t.Fatal(err)
	}
	compiler := jsonschema.NewCompiler()
	if err := compiler.AddResource("schema.json", plain); err != nil {
		t.Fatal(err)
	}
	compiled, err := compiler.Compile("schema.json")
	if err != nil {
		t.Fatal(err)
	}
	return compiled
}

// conforms validates each YAML document of a file, as editors do.
func conforms(schema *jsonschema.Schema, text []byte) error {
	var errs []error
	for reader := yaml.NewDecoder(bytes.NewReader(text)); ; {
		var value any
		if err := reader.Decode(&value); errors.Is(err, io.EOF) {
			return errors.Join(errs...)
		} else if err != nil {
			return err
		}
		errs = append(errs, schema.Validate(value))
	}
}

func TestSchemasAcceptWhatTheDecoderAccepts(t *testing.T) {
	process, documents := compile(t, config.BootstrapSchema()), compile(t, config.DocumentsSchema())
	for _, file := range append(cases(t, "accepted"), cases(t, "warnings")...) {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		schema := documents
		if filepath.Base(file) == "edge.yaml" {
			schema = process
		}
		if err := conforms(schema, text); err != nil {
			t.Errorf("%s: %v", file, err)
		}
	}
}

// TestSchemasRefuseMistakes: those of the problems folder, except for what only
// several keys together make wrong, or what a schema has no words for.
func TestSchemasRefuseMistakes(t *testing.T) {
	beyond := []string{
		"bomb.yaml", "cycle.yaml", "duplicates.yaml", "empty.yaml", "syntax.yaml", "syntax-later.yaml", // no values to validate
		"failover-primary.yaml", "reach-peer.yaml", "reach-without-peer.yaml", "quotas-shared.yaml",
	}
	process, documents := compile(t, config.BootstrapSchema()), compile(t, config.DocumentsSchema())
	for _, file := range cases(t, "problems") {
		if slices.Contains(beyond, filepath.Base(file)) {
			continue
		}
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		schema := documents
		if report, _ := config.Validate([]string{file}); len(report.Bootstraps) > 0 {
			schema = process
		}
		if conforms(schema, text) == nil {
			t.Errorf("%s conforms to the schema", file)
		}
	}
}

// TestSchemaOfOneKey: each mistake alone is found where it is, and its correct
// twin is none.
func TestSchemaOfOneKey(t *testing.T) {
	process, documents := compile(t, config.BootstrapSchema()), compile(t, config.DocumentsSchema())
	const route, service = "- { id: a, upstream: u, %s }", "{ apiVersion: grayfed/v1, kind: Service, metadata: { name: s }, spec: { %s } }"
	for _, c := range []struct{ in, right, wrong, at string }{
		{minimal + "%s", "region: 7", "regio: east", "additional properties 'regio'"},
		{minimal + "%s", "listen: { address: ':1' }", "listen: { address: [1] }", "/listen/address"},
		{minimal + "%s", "listen: { max_connections: 5 }", "listen: { max_connections: 0 }", "/listen/max_connections"},
		{minimal + "%s", "listen: { max_connections: '${MOST}' }", "listen: { max_connections: '5' }", "/listen/max_connections"},
		{minimal + "%s", "listen: { redirect_https: on }", "listen: { redirect_https: yes }", "/listen/redirect_https"},
		{minimal + "%s", "listen: { timeouts: { idle: 1m30s } }", "listen: { timeouts: { idle: 90 } }", "/listen/timeouts/idle"},
		{minimal + "%s", "listen:", "listen: { tls: { certificates: [{ cert_file: a }] } }", "/listen/tls/certificates/0"},
		{minimal + "%s", "log: { level: debug }", "log: { level: loud }", "/log/level"},
		{minimal + "%s", "log: { access: off }", "log: { access: never }", "/log/access"},
		{minimal + "%s", "shutdown: { drain_timeout: 0 }", "shutdown: { drain_timeout: 5 }", "/shutdown/drain_timeout"},
		{minimal + "%s", "trusted_proxies: [10.0.0.0/8, '${PROXY}']", "trusted_proxies: [ten]", "/trusted_proxies/0"},
		{minimal + "%s", "zones: { az2: { reach: direct } }", "zones: { az2: { reach: near } }", "/zones/az2/reach"},
		{"%s", "{ id: a, zone: b, documents: c }", "{ id: a, zone: b }", "missing property 'documents'"},
		{route, "path: /a", "pth: /a", "additional properties 'pth'"},
		{route, "priority: 1", "priority: '${ONE}'", "/0/priority"},
		{route, "headers: { x-a: 1, x-b: { regex: a } }", "headers: { x-a: { regexp: a } }", "/0/headers"},
		{route, "headers: [{ name: a, present: true }]", "headers: [{ present: true }]", "/0/headers"},
		{route, "retries: { retry_on: [reset] }", "retries: { retry_on: [rest] }", "/0/retries/retry_on/0"},
		{service, "breaker: steady", "breaker: often", "/spec/breaker"},
		{service, "zone_capacity: { az1: 5 }", "zone_capacity: { az1: many }", "/spec/zone_capacity/az1"},
		{service, "balance: p2c", "fallback: strict", "additional properties 'fallback'"},
		{"%s", "{ apiVersion: grayfed/v1, kind: Release, metadata: { name: s }, spec: { services: { a: { version: v1 } } } }",
			"{ apiVersion: grayfed/v1, kind: Relase, metadata: { name: s }, spec: {} }", "/kind"},
	} {
		schema := documents
		if strings.HasPrefix(c.in, minimal) || strings.Contains(c.wrong, "zone: b") {
			schema = process
		}
		if err := conforms(schema, []byte(strings.Replace(c.in, "%s", c.right, 1))); err != nil {
			t.Errorf("%s: %v", c.right, err)
		}
		err := conforms(schema, []byte(strings.Replace(c.in, "%s", c.wrong, 1)))
		if err == nil || !strings.Contains(err.Error(), c.at) {
			t.Errorf("%s: %v, want a mistake at %s", c.wrong, err, c.at)
		}
	}
}
