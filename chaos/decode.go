package chaos

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/grayfed/grayfed/chaos/fault"
	"github.com/grayfed/grayfed/federation/guard"
)

// maxFile bounds a drill or a target file, in bytes.
const maxFile = 1 << 20

// ReadDrill reads a drill from a file. Its error has one line "file:line: ..." per
// problem.
func ReadDrill(file string) (*Drill, error) {
	data, err := readFile(file)
	if err != nil {
		return nil, err
	}
	return DecodeDrill(file, data)
}

// DecodeDrill is like [ReadDrill] for data in memory. file is used in errors.
func DecodeDrill(file string, data []byte) (*Drill, error) {
	d := new(Drill)
	if err := decode(file, data, d); err != nil {
		return nil, err
	}
	return d, nil
}

func readFile(path string) ([]byte, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer func() { _ = file.Close() }() // it was only read
	data, err := io.ReadAll(io.LimitReader(file, maxFile+1))
	if len(data) > maxFile {
		return nil, fmt.Errorf("%s: larger than %d bytes", path, maxFile)
	}
	return data, err
}

// decode strictly decodes one YAML document and validates the result.
func decode(file string, data []byte, into interface{ check(*problems) }) error {
	strict := yaml.NewDecoder(bytes.NewReader(data))
	strict.KnownFields(true)
	var root yaml.Node
	var err, next error
	panicked := guard.Do(func() error { // the parser panics on some malformed input
		if err = strict.Decode(into); err == nil {
			err, next = yaml.Unmarshal(data, &root), strict.Decode(new(yaml.Node))
		}
		return nil
	})
	switch {
	case panicked != nil:
		return fmt.Errorf("%s: malformed YAML", file)
	case err != nil:
		return withPosition(file, err)
	case !errors.Is(next, io.EOF):
		return fmt.Errorf("%s: more than one YAML document", file)
	}
	p := &problems{file: file, lines: make(map[string]int)}
	p.index("", root.Content[0], 0)
	into.check(p)
	return errors.Join(p.list...)
}

// withPosition rewrites each of the parser's messages as "file:line: ...".
func withPosition(file string, err error) error {
	if errors.Is(err, io.EOF) {
		return fmt.Errorf("%s: is empty", file)
	}
	messages := []string{strings.TrimPrefix(err.Error(), "yaml: ")}
	if many, ok := errors.AsType[*yaml.TypeError](err); ok {
		messages = many.Errors
	}
	line := regexp.MustCompile(`^ line (\d+):`)
	goType := regexp.MustCompile(` (in|into) type \S+$| into \S+$`)
	renamed := strings.NewReplacer(
		"field break not found", "field break was renamed to inject",
		"field mend not found", "field mend was renamed to revert")
	var all []error
	for _, message := range messages {
		message = renamed.Replace(goType.ReplaceAllString(message, ""))
		all = append(all, errors.New(file+":"+line.ReplaceAllString(" "+message, "$1:")))
	}
	return errors.Join(all...)
}

// problems collects the validation errors of a file.
type problems struct {
	file  string
	lines map[string]int // by the path of a value: "faults[0].do[1]"
	list  []error
}

// maxNesting limits the recursion of index. No valid file is nested that deeply.
const maxNesting = 12

// index records the lines of n and its descendants.
func (p *problems) index(path string, n *yaml.Node, depth int) {
	if depth > maxNesting {
		return
	}
	p.lines[path] = n.Line
	for i, child := range n.Content {
		if n.Kind == yaml.SequenceNode {
			p.index(fmt.Sprintf("%s[%d]", path, i), child, depth+1)
		} else if i%2 == 1 { // a mapping alternates keys and values
			p.index(strings.TrimPrefix(path+"."+n.Content[i-1].Value, "."), child, depth+1)
		}
	}
}

// addIf records a problem if wrong is true. A missing value gets the line of its parent.
func (p *problems) addIf(wrong bool, path, format string, args ...any) {
	if !wrong {
		return
	}
	position := p.file
	for at := path; at != ""; at = at[:max(0, strings.LastIndexAny(at, ".["))] {
		if line := p.lines[at]; line > 0 {
			position += ":" + strconv.Itoa(line)
			break
		}
	}
	p.list = append(p.list, fmt.Errorf("%s: %s: %s", position, path, fmt.Sprintf(format, args...)))
}

// within adds a problem when a value is out of its range.
func within[T int | float64 | time.Duration](p *problems, path string, value, least, most T) {
	p.addIf(value < least || value > most, path, "found %v, allowed %v to %v", value, least, most)
}

// check applies the defaults and validates the drill.
func (d *Drill) check(p *problems) {
	d.withDefaults()
	p.addIf(d.Name == "" || strings.ContainsAny(d.Name, "/ \t\r\n"), "name", "found %q, allowed a name without spaces and slashes", d.Name)
	p.addIf(d.About == "", "about", "is missing: describe the fault and what the drill proves")
	p.addIf(!(d.Budget > 0 && d.Budget <= 100), "budget_percent", "found %v, allowed more than 0 and at most 100", d.Budget)
	d.Load.check(p)
	within(p, "steady.for", d.Steady.For, 100*time.Millisecond, time.Minute)
	within(p, "steady.slow", d.Steady.Slow, time.Millisecond, time.Minute)
	for i := range d.Faults {
		d.checkStep(p, i)
	}
	if d.SLO.LostIdempotent != nil {
		within(p, "slo.lost_idempotent_percent", *d.SLO.LostIdempotent, 0, 100)
	}
	if d.SLO.Lost != nil {
		within(p, "slo.lost_percent", *d.SLO.Lost, 0, 100)
	}
	if n := d.SLO.Fallbacks; n != nil {
		p.addIf(*n < 0, "slo.fallbacks", "found %d, allowed at least 0", *n)
	}
	within(p, "slo.in_band", d.SLO.InBand, 0, time.Hour)
	within(p, "slo.dns", d.SLO.DNS, 0, time.Hour)
	within(p, "slo.p99", d.SLO.P99, 0, time.Hour)
	within(p, "slo.p99_untagged", d.SLO.P99Untagged, 0, time.Hour)
	p.addIf(d.SLO.P99Untagged > 0 && d.Load.Mix.Untagged <= 0, "slo.p99_untagged", "needs untagged requests, but load.mix has none")
	const noDNS = "needs a stream via dns, but load.streams has none"
	p.addIf(d.SLO.DNS > 0 && !d.Load.byDNS(), "slo.dns", noDNS)
	p.addIf(d.NeedsDNS && !d.Load.byDNS(), "needs_dns", noDNS)
	d.SLO.Detected.check(p, len(d.Faults))
	d.checkRelease(p)
}

func (d *Drill) checkRelease(p *problems) {
	releases := 0
	for i, s := range d.Faults {
		for _, spec := range s.Do {
			if spec.Kind == fault.KindRelease {
				releases++
				p.addIf(s.For > 0, fmt.Sprintf("faults[%d].for", i), "is not allowed: a release is judged at the end of the load")
			}
		}
	}
	s := d.SLO.Release
	if s == nil {
		p.addIf(releases > 0, "slo.release", "is missing: say how the release must end")
		return
	}
	p.addIf(releases != 1, "slo.release", "needs one fault of the kind release, found %d", releases)
	p.addIf(d.Load.Users == 0 || d.Load.Mix.Untagged == 0, "slo.release", "needs load.users and untagged requests")
	known := []string{byAnalysis, byOperator, byNobody}
	p.addIf(!slices.Contains(known, s.AbortedBy), "slo.release.aborted_by", "found %q, allowed %s", s.AbortedBy, strings.Join(known, ", "))
	within(p, "slo.release.canary_users_percent", s.CanaryUsers, 0, 100)
	if s.ErrorUsers != nil {
		within(p, "slo.release.error_users_percent", *s.ErrorUsers, 0, 100)
	}
	within(p, "slo.release.gone_after_start", s.GoneAfterStart, 0, time.Hour)
	within(p, "slo.release.gone_after_abort", s.GoneAfterAbort, 0, time.Hour)
}

func (d *Detected) check(p *problems, faults int) {
	within(p, "slo.detected.within", d.Within, 0, time.Hour)
	p.addIf(d.Within == 0 && len(d.Of)+len(d.By) > 0, "slo.detected.within", "is missing: set how soon an edge must detect the fault")
	p.addIf(d.Within > 0 && faults == 0, "slo.detected", "needs a fault, but faults is empty")
	for i, zone := range d.Of {
		p.addIf(zone == "", fmt.Sprintf("slo.detected.of[%d]", i), "is empty, allowed the name of a zone")
	}
	known := []string{byGossip, byFailover, byRequests, byHealth, byRegistry, byConfiguration}
	for i, by := range d.By {
		p.addIf(!slices.Contains(known, by), fmt.Sprintf("slo.detected.by[%d]", i), "found %q, allowed %s", by, strings.Join(known, ", "))
	}
}

func (l *Load) check(p *problems) {
	within(p, "load.rate", l.Rate, 1, 20_000)
	within(p, "load.duration", l.Duration, time.Second, time.Hour)
	within(p, "load.timeout", l.Timeout, 100*time.Millisecond, time.Minute)
	within(p, "load.reconnect_after", l.Reconnect, 1, 1_000_000)
	within(p, "load.users", l.Users, 0, 1_000_000)
	within(p, "load.streams", len(l.Streams), 1, 16)
	for i, s := range l.Streams {
		path := fmt.Sprintf("load.streams[%d]", i)
		within(p, path+".share", s.Share, 1, 1000)
		p.addIf(s.Via != ViaEdges && s.Via != ViaDNS, path+".via", "found %q, allowed %s or %s", s.Via, ViaEdges, ViaDNS)
		p.addIf(s.Via == ViaDNS && len(s.Edges) > 0, path+".edges", "applies only to a stream via edges: here DNS chooses the edge")
		p.addIf(s.Via == ViaDNS && s.TLS, path+".tls", "applies only to a stream via edges")
		for zone, share := range s.Edges {
			within(p, path+".edges."+zone, share, 1, 1000)
		}
	}
	within(p, "load.mix.untagged", l.Mix.Untagged, 0, 1000)
	within(p, "load.mix.permissive", l.Mix.Permissive, 0, 1000)
	within(p, "load.mix.strict", l.Mix.Strict, 0, 1000)
	within(p, "load.mix.posts_percent", l.Mix.Posts, 0, 100)
	p.addIf(l.Mix.Untagged+l.Mix.Permissive+l.Mix.Strict <= 0, "load.mix", "sends nothing: give untagged, permissive or strict a share")
}

func (d *Drill) checkStep(p *problems, i int) {
	path := fmt.Sprintf("faults[%d]", i)
	s, end := &d.Faults[i], d.Load.Duration
	p.addIf(s.At < 0 || s.At >= end, path+".at", "found %s, allowed from 0 and before the load's end at %s", s.At, end)
	p.addIf(s.For < 0 || s.At+s.For > end, path+".for", "found %s from %s on, which is not within the load's %s", s.For, s.At, end)
	p.addIf(len(s.Do) == 0, path+".do", "is empty: list the faults to inject")
	for j, spec := range s.Do {
		_, err := fault.New(spec, nil) // without a target, this validates only the spec
		p.addIf(err != nil && !errors.Is(err, fault.ErrUnsupported), fmt.Sprintf("%s.do[%d]", path, j), "%v", err)
	}
}
