package config_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/grayfed/grayfed/edge/config"
)

// TestFailoverRules covers the rules that the failover packages rely on and do not check again.
func TestFailoverRules(t *testing.T) {
	parse := func(failover, consul, dns string) error {
		_, err := config.ParseBootstrap("edge.yaml", fmt.Appendf(nil, "%sfailover: { addresses: [127.0.0.1], %s }\nconsul: { %s }\ndns: { %s }",
			minimal, failover, consul, dns))
		return err
	}
	const address, dns = "address: '127.0.0.1:53', ", "address: '127.0.0.1:53', domain: example.test, "
	if err := parse("", "", dns); err != nil {
		t.Fatal(err)
	}
	rejected := func(section, setting string, err error) {
		t.Helper()
		if key, _, _ := strings.Cut(setting, ":"); err == nil || !strings.Contains(err.Error(), " "+section+"."+key) {
			t.Errorf("%s.%s: %v", section, setting, err)
		}
	}
	for _, s := range []string{
		"role: unknown", "weight: 1001", "consecutive_checks: -1", "consecutive_checks: 1001", "check_interval: 1ms", "check_interval: 2m",
		"hold: 100ms", "step_interval: 100ms", "steps: []", "steps: [0, 100]", "steps: [10, 101]", "steps: [50, 25]",
	} {
		rejected("failover", s, parse(s, "", dns))
	}
	for _, s := range []string{
		"tls: { ca_file: ca.pem }", "tls: { cert_file: c.pem }, address: 'https://h:1'", "service: a b",
		"check_url: 'ftp://h'", "check_url: 'http:///v1/failover/'",
	} {
		rejected("consul", s, parse("", s, dns))
	}
	for _, s := range []string{"address: 'localhost:53'", "address: ''"} {
		rejected("dns", s, parse("", "", s+", domain: example.test"))
	}
	for _, s := range []string{"domain: ''", "domain: a..b", "domain: a b", "domain: " + strings.Repeat("a.", 81)} {
		rejected("dns", s, parse("", "", address+s))
	}
	for _, s := range []string{
		"ttl: -1s", "ttl: 1.5s", "ttl: 1h1s", "nameservers: [" + strings.Repeat("ns.test, ", 14) + "]", "nameservers: ['-']",
		"nameservers: [gateway.Example.test]", "nameservers: [x.gateway.example.test]",
	} {
		rejected("dns", s, parse("", "", dns+s))
	}
}
