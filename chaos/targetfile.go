package chaos

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/grayfed/grayfed/chaos/fault"
	"github.com/grayfed/grayfed/edge/api"
)

// targetFile describes a real deployment.
type targetFile struct {
	Name    string             `yaml:"name"`
	Edges   []fileEdge         `yaml:"edges"`
	CAFile  string             `yaml:"ca_file"` // for Target.Roots
	DNS     DNS                `yaml:"dns"`
	Request Request            `yaml:"request"`
	Faults  map[string]command `yaml:"faults"` // by kind
}

type fileEdge struct {
	// Zone is the name that drills use. The catalogue uses az1, az2 and az3.
	Zone      string   `yaml:"zone"`
	Data      string   `yaml:"data"` // URL
	TLS       string   `yaml:"tls"`  // URL
	Addresses []string `yaml:"addresses"`
	Standby   bool     `yaml:"standby"`
	Admin     string   `yaml:"admin"` // URL
	TokenFile string   `yaml:"token_file"`
	CAFile    string   `yaml:"ca_file"`
}

// command injects and reverts faults of one kind.
type command struct {
	// Inject and Revert are programs with arguments. They run without a shell, in the target
	// file's folder, with the variables of [fault.Spec.Environment].
	Inject []string `yaml:"inject"`
	Revert []string `yaml:"revert"`
	// Timeout limits each program, up to 10 min. Defaults to 30 s.
	Timeout time.Duration `yaml:"timeout"`
}

const (
	defaultCommandTimeout = 30 * time.Second
	maxCommandTimeout     = 10 * time.Minute
)

// ReadTarget reads a target file without contacting the target. Paths are relative to
// the file. The caller closes the target.
func ReadTarget(file string) (*Target, error) {
	data, err := readFile(file)
	if err != nil {
		return nil, fmt.Errorf("target file: %w", err)
	}
	var f targetFile
	if err := decode(file, data, &f); err != nil {
		return nil, err
	}
	// Absolute, so that the command lines in errors work from any folder.
	dir, err := filepath.Abs(filepath.Dir(file))
	if err != nil {
		return nil, fmt.Errorf("target file: %w", err)
	}
	return f.target(dir)
}

func (f *targetFile) check(p *problems) {
	p.addIf(f.Name == "", "name", "is missing")
	within(p, "edges", len(f.Edges), 1, 64)
	zones := make(map[string]bool)
	for i, e := range f.Edges {
		path := fmt.Sprintf("edges[%d]", i)
		p.addIf(e.Zone == "" || zones[e.Zone], path+".zone", "found %q, allowed a unique name", e.Zone)
		zones[e.Zone] = true
		checkURL(p, path+".data", e.Data, "http", "https")
		checkURL(p, path+".admin", e.Admin, "http", "https")
		if e.TLS != "" {
			checkURL(p, path+".tls", e.TLS, "https")
		}
		for j, text := range e.Addresses {
			_, err := netip.ParseAddr(text)
			p.addIf(err != nil, fmt.Sprintf("%s.addresses[%d]", path, j), "found %q, allowed an IP address", text)
		}
	}
	for i, server := range f.DNS.Servers {
		_, err := netip.ParseAddrPort(server)
		p.addIf(err != nil, fmt.Sprintf("dns.servers[%d]", i), "found %q, allowed ip:port", server)
	}
	p.addIf((f.DNS.Name == "") != (len(f.DNS.Servers) == 0), "dns", "needs both servers and name")
	r := &f.Request
	p.addIf(!strings.HasPrefix(r.Path, "/"), "request.path", "found %q, allowed a path that begins with /", r.Path)
	for key, text := range map[string]string{"path": r.Path, "host": r.Host, "permissive.tag": r.Permissive.Tag, "strict.tag": r.Strict.Tag} {
		p.addIf(strings.ContainsAny(text, " \t\r\n"), "request."+key, "found %q, allowed a value without spaces", text)
	}
	p.addIf(r.Baseline == "", "request.baseline", "is missing: name the version that answers untagged requests")
	for kind, c := range f.Faults {
		path := "faults." + kind
		p.addIf(!slices.Contains(fault.Kinds(), kind), path, "is not a kind of fault, allowed %s", strings.Join(fault.Kinds(), ", "))
		p.addIf(len(c.Inject) == 0 || c.Inject[0] == "", path+".inject", "is empty: name a program and its arguments")
		p.addIf(len(c.Revert) == 0 || c.Revert[0] == "", path+".revert", "is empty: every fault needs a command that reverts it")
		within(p, path+".timeout", c.Timeout, 0, maxCommandTimeout)
	}
}

func checkURL(p *problems, path, text string, schemes ...string) {
	u, err := url.Parse(text)
	if err == nil && u.Port() != "" {
		_, _, err = net.SplitHostPort(u.Host)
	}
	valid := err == nil && slices.Contains(schemes, u.Scheme) && u.Hostname() != "" && strings.Trim(u.Path, "/") == ""
	p.addIf(!valid, path, "found %q, allowed %s://host:port", text, strings.Join(schemes, ":// or "))
}

// target converts a validated file.
func (f *targetFile) target(dir string) (*Target, error) {
	t := &Target{Name: f.Name, DNS: f.DNS, Request: f.Request, Faults: commands{dir: dir, byKind: f.Faults}}
	var errs []error
	at := func(what string, err error) {
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", what, err))
		}
	}
	if f.CAFile != "" {
		var err error
		t.Roots, err = api.ReadAuthorities(resolve(dir, f.CAFile))
		at("ca_file", err)
	}
	for _, e := range f.Edges {
		edge := Edge{Zone: e.Zone, Data: e.Data, TLS: e.TLS, Standby: e.Standby}
		for _, text := range e.Addresses {
			edge.Addresses = append(edge.Addresses, netip.MustParseAddr(text))
		}
		var err error
		edge.Client, err = api.NewClient(api.ClientOptions{
			URL: e.Admin, Timeout: callTimeout, TokenFile: resolve(dir, e.TokenFile), CAFile: resolve(dir, e.CAFile),
		})
		at("edge "+e.Zone, err)
		t.Edges = append(t.Edges, edge)
	}
	if err := errors.Join(errs...); err != nil {
		return nil, fmt.Errorf("target %s: %w", f.Name, err)
	}
	return t, nil
}

// resolve joins a relative path to dir. An empty path stays empty.
func resolve(dir, path string) string {
	if path == "" || filepath.IsAbs(path) {
		return path
	}
	return filepath.Join(dir, path)
}
