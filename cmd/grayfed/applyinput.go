package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/federation"
)

// withStdin returns paths with "-" replaced by the path of standard input.
func withStdin(paths []string) []string {
	return collect(paths, func(path string) string {
		if path == "-" {
			return "/dev/stdin"
		}
		return path
	})
}

// readRequests reads sample requests, one per line: [METHOD] [HOST]/PATH [HEADER:VALUE...].
func readRequests(file string) (requests []api.ExplainRequest, err error) {
	data, err := os.ReadFile(file)
	if err != nil {
		return nil, fmt.Errorf("read --requests: %w", err)
	}
	for n, line := range strings.Split(strings.TrimPrefix(string(data), "\ufeff"), "\n") {
		words := strings.Fields(line)
		if len(words) == 0 || words[0][0] == '#' {
			continue
		}
		var r api.ExplainRequest
		if len(words) > 1 && !strings.Contains(words[0], "/") {
			r.Method, words = strings.ToUpper(words[0]), words[1:]
		}
		host, target, ok := strings.Cut(strings.TrimPrefix(strings.TrimPrefix(words[0], "https://"), "http://"), "/")
		r.Host = host
		r.Path, r.Query, _ = strings.Cut("/"+target, "?")
		if r.Headers, err = parsePairs("", ":", words[1:]); err != nil || !ok {
			return nil, fmt.Errorf("%s:%d: found %q, allowed [METHOD] [HOST]/PATH [HEADER:VALUE...]", file, n+1, strings.TrimSpace(line))
		}
		requests = append(requests, r)
	}
	return requests, nil
}

// completeOrigin fills in what the flags have left out, from Git and from the user's name.
func completeOrigin(ctx context.Context, o federation.Origin, paths []string) federation.Origin {
	if head, ok := lastCommit(ctx, paths); ok && strings.HasPrefix(head.Commit, o.Commit) {
		o = federation.Origin{
			Author: cmp.Or(o.Author, head.Author), Message: cmp.Or(o.Message, head.Message), Commit: head.Commit, CommitTime: cmp.Or(o.CommitTime, head.CommitTime),
		}
	}
	if me, err := user.Current(); err == nil && o.Author == "" {
		host, _ := os.Hostname()
		o.Author = strings.TrimSuffix(me.Username+"@"+host, "@")
	}
	o.Author, o.Message = firstLine(o.Author, 200), firstLine(o.Message, 1000)
	return o
}

// firstLine returns the beginning of a text without control characters. Pipelines pass whole
// commit messages.
func firstLine(text string, most int) string {
	text, _, _ = strings.Cut(strings.TrimSpace(text), "\n")
	text = strings.Join(strings.FieldsFunc(text, unicode.IsControl), " ")
	return strings.ToValidUTF8(text[:min(len(text), most)], "")
}

// lastCommit returns the last commit of the Git checkout that has all paths, unless they differ from it.
func lastCommit(ctx context.Context, paths []string) (head federation.Origin, ok bool) {
	if len(paths) == 0 || slices.Contains(paths, "-") {
		return head, false
	}
	paths = collect(paths, func(path string) string { path, _ = filepath.Abs(path); return path })
	folder := paths[0]
	if info, err := os.Stat(folder); err != nil || !info.IsDir() {
		folder = filepath.Dir(folder)
	}
	git := func(args ...string) (string, bool) {
		out, err := exec.CommandContext(ctx, "git", append([]string{"--no-optional-locks", "-C", folder}, args...)...).Output()
		return strings.TrimSpace(string(out)), err == nil
	}
	if changes, ok := git(append([]string{"status", "--porcelain", "--untracked-files=normal", "--ignored", "--"}, paths...)...); !ok || changes != "" {
		return head, false
	}
	line, ok := git("log", "-1", "--no-show-signature", "--format=%H%x00%cI%x00%an <%ae>%x00%s")
	fields := strings.Split(line, "\x00")
	if !ok || len(fields) != 4 {
		return head, false
	}
	at, err := time.Parse(time.RFC3339, fields[1])
	return federation.Origin{Commit: fields[0], CommitTime: at.UTC(), Author: fields[2], Message: fields[3]}, err == nil
}
