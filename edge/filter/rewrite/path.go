package rewrite

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/route"
	"github.com/grayfed/grayfed/federation"
)

// errResult means that captures have produced a path that is too long or not normalised, such
// as half an escape or "..". Dot segments are not resolved, as they could leave the rule's prefix.
var errResult = errors.New("the rewritten path is not in normal form, or too long")

const (
	prefixRule = "a path of whole segments as routes match it, like /api/v1: beginning with /, no / at its end, " +
		"no query, no dot segments, no repeated slashes, percent-encoded where needed"
	onePathRule = "one of strip_prefix, replace_prefix and regex"
)

func (w *rewriter) compilePath(wrong *problems, p *Path) {
	set := 0
	for _, is := range []bool{p.StripPrefix != "", p.ReplacePrefix != nil, p.Regex != nil} {
		if is {
			set++
		}
	}
	if set > 1 {
		wrong.add("rewrite", strconv.Itoa(set)+" rewrites of the path", onePathRule)
		return
	}
	prefix := func(field, text string, root bool) {
		if !validPrefix(text, root) {
			wrong.add(field, federation.Quote(text), prefixRule)
		}
	}
	switch {
	case p.StripPrefix != "":
		prefix("rewrite.strip_prefix", p.StripPrefix, false)
		w.strip = p.StripPrefix
	case p.ReplacePrefix != nil:
		prefix("rewrite.replace_prefix.from", p.ReplacePrefix.From, true)
		prefix("rewrite.replace_prefix.to", p.ReplacePrefix.To, true)
		w.strip, w.with = strings.TrimSuffix(p.ReplacePrefix.From, "/"), strings.TrimSuffix(p.ReplacePrefix.To, "/")
		if p.ReplacePrefix.From == p.ReplacePrefix.To {
			wrong.add("rewrite.replace_prefix.to", federation.Quote(p.ReplacePrefix.To), "another prefix than is replaced")
		}
	case p.Regex != nil:
		w.compileRegex(wrong, p.Regex)
	}
}

// validPrefix reports whether text can begin a path and end at a slash.
func validPrefix(text string, root bool) bool {
	if text == "/" {
		return root
	}
	return len(text) <= MaxPathLength && isNormal(text) && text[len(text)-1] != '/'
}

func isNormal(path string) bool {
	normal, _, err := route.NormalisePath(nil, path)
	return err == nil && normal == path && path != "*"
}

func (w *rewriter) compileRegex(wrong *problems, r *Replacement) {
	field := "rewrite.regex.from"
	if len(r.From) == 0 || len(r.From) > MaxRegexLength {
		wrong.add(field, federation.Quote(r.From), fmt.Sprintf("an expression of 1 to %d bytes", MaxRegexLength))
		return
	}
	var err error
	if w.regex, err = route.CompileWhole(r.From); err != nil {
		wrong.add(field, federation.Quote(r.From), err.Error())
		return
	}
	field = "rewrite.regex.to"
	if len(r.To) > MaxPathLength {
		wrong.add(field, federation.Quote(r.To), fmt.Sprintf("at most %d bytes", MaxPathLength))
		return
	}
	if w.to, err = parseTemplate(r.To, w.capture); err != nil {
		wrong.add(field, federation.Quote(r.To), err.Error())
		return
	}
	if text := string(w.to.append(nil, func(int) string { return "x" })); !strings.HasPrefix(r.To, "/") || !isNormal(text) {
		wrong.add(field, federation.Quote(r.To),
			"a path beginning with /, with captures as $1, no query, no dot segments, no repeated slashes, percent-encoded where needed")
	}
}

// capture returns the index of a named or numbered group.
func (w *rewriter) capture(name string) (int, error) {
	number, err := strconv.Atoi(name)
	if err != nil || strconv.Itoa(number) != name {
		number = w.regex.SubexpIndex(name)
	}
	if number >= 0 && number <= w.regex.NumSubexp() {
		return number, nil
	}
	if w.regex.NumSubexp() == 0 {
		return 0, errors.New("no captures: the expression has no group in parentheses")
	}
	var known []string
	for i, name := range w.regex.SubexpNames()[1:] {
		if name == "" {
			name = strconv.Itoa(i + 1)
		}
		known = append(known, "${"+name+"}")
	}
	if len(known) == 1 {
		return 0, fmt.Errorf("the capture %s, and $$ for a dollar sign", known[0])
	}
	return 0, fmt.Errorf("the captures %s, and $$ for a dollar sign", words(known))
}

// Apply returns the rewritten form of a normalised path. ok is false if p is empty or
// invalid, or if the request would get 400.
func (p *Path) Apply(path string) (rewritten string, ok bool) {
	var w rewriter
	var wrong problems
	if w.compilePath(&wrong, p); p.Empty() || len(wrong) > 0 {
		return "", false
	}
	rewritten, _, err := w.path(nil, path)
	return rewritten, err == nil
}

// path rewrites a normalised path. Slashes around an empty capture are merged. The result may
// share memory with path, or be appended to buf.
func (w *rewriter) path(buf []byte, path string) (rewritten string, newBuf []byte, err error) {
	if path == "*" {
		return path, buf, nil
	}
	start := len(buf)
	if w.regex == nil {
		rest, begins := strings.CutPrefix(path, w.strip)
		switch {
		case !begins || rest != "" && rest[0] != '/':
			return path, buf, nil
		case w.with == "" && rest == "":
			return "/", buf, nil
		case w.with == "":
			return rest, buf, nil
		}
		buf = append(append(buf, w.with...), rest...)
		return exchange.View(buf[start:]), buf, nil
	}
	at := w.regex.FindStringSubmatchIndex(path)
	if at == nil {
		return path, buf, nil
	}
	// A group that did not match has -1 for both offsets.
	buf = w.to.append(buf, func(i int) string { return path[max(at[2*i], 0):max(at[2*i+1], 0)] })
	merged := slices.CompactFunc(buf[start:], func(a, b byte) bool { return a == '/' && b == '/' })
	buf = buf[:start+len(merged)]
	rewritten = exchange.View(buf[start:])
	if len(rewritten) > MaxResult || !isNormal(rewritten) {
		return "", buf, errResult
	}
	return rewritten, buf, nil
}

// FitsPattern reports whether a prefix that is stripped or replaced can begin a
// path that the pattern of a route matches.
func (p *Path) FitsPattern(pattern string) bool {
	return route.CanBeginWith(pattern, slices.DeleteFunc(strings.Split(p.Prefix(), "/"), func(s string) bool { return s == "" }))
}

// Prefix returns the prefix that is stripped or replaced. It is empty for none and for "/".
func (p *Path) Prefix() string {
	if p.ReplacePrefix != nil {
		return strings.TrimSuffix(p.ReplacePrefix.From, "/")
	}
	return p.StripPrefix
}
