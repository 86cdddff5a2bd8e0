package main

import (
	"errors"
	"fmt"
	"html"
	"os"
	"os/exec"
	"strings"
	"testing"
)

const recordingFile = "../../.github/demo.svg"

// TestDemoRecording runs the quick start. The README and the recording must show its commands
// and their real output. "make recording" rewrites the recording.
func TestDemoRecording(t *testing.T) {
	transcript := runQuickStart(t)
	if *update {
		if err := os.WriteFile(recordingFile, []byte(animate(transcript)), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	squeeze := func(text string) string { return strings.Join(strings.Fields(text), " ") }
	for _, file := range []string{"../../README.md", recordingFile} {
		text := squeeze(html.UnescapeString(readDoc(t, file)))
		for _, line := range transcript {
			// The row of the killed instance changes when its TTL expires.
			if !strings.HasPrefix(line, "canary-local") && !strings.Contains(text, squeeze(line)) {
				t.Errorf("%s lacks the line %q", file, line)
			}
		}
	}
}

// runQuickStart returns the lines of a terminal session, with "..." for omitted output.
func runQuickStart(t *testing.T) []string {
	d := startDev(t) // waits for the line "ready"
	lines := []string{"$ make demo", "...", "ready"}
	ownPorts := strings.NewReplacer("http://127.0.0.1:8081", d.data[0], "bin/grayfed", binary(t))
	run := func(command, until string) {
		var output string
		eventually(t, command, func() error {
			shell := exec.Command("sh", "-c", ownPorts.Replace(command))
			shell.Env = append(os.Environ(), edgeEnv+"="+d.admin[0])
			out, err := shell.CombinedOutput()
			if output = strings.TrimSpace(string(out)); !strings.Contains(output, until) {
				return errors.New(output)
			}
			return err
		})
		if _, table, found := strings.Cut(output, "\nRUNG"); found {
			output = "...\nRUNG" + table
		}
		lines = append(lines, "$ "+command)
		for line := range strings.SplitSeq(output, "\n") {
			if summary, _, found := strings.Cut(line, "; "); found {
				line = summary + "; ..."
			}
			lines = append(lines, line)
		}
	}
	const tagged = "curl -s -H 'x-release-tag: v2-beta' http://127.0.0.1:8081/api/v1/users/42"
	run("curl -s http://127.0.0.1:8081/api/v1/users/42", "")
	run(tagged, "")
	lines = append(lines, "$ pkill -9 -f 'zone az1 .*version v2-beta'")
	d.kill("zone az1 ", "version v2-beta") // pkill would also hit other tests' processes
	run("for n in 1 2 3; do "+tagged+"; done", "")
	run("bin/grayfed explain --release-tag v2-beta /api/v1/users/42", "goes to az2-v2-beta")
	return lines
}

// animate returns an SVG that reveals the lines one by one. Without animation it shows them all.
func animate(lines []string) string {
	const loop = 24.0 // seconds
	var styles, texts strings.Builder
	at, y := -1.5, 0
	for n, line := range lines {
		color := "#c9d1d9"
		at, y = at+0.2, y+18
		if strings.HasPrefix(line, "$ ") {
			color, at, y = "#7ee787", at+1.5, y+10
		}
		fmt.Fprintf(&styles, "@keyframes l%d { 0%% { opacity: 0 } %.1f%% { opacity: 1 } }\n", n, 100*at/loop)
		fmt.Fprintf(&texts, `<text x="16" y="%d" fill="%s" style="animation-name: l%d">%s</text>`+"\n", y, color, n, html.EscapeString(line))
	}
	return fmt.Sprintf(`<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 860 %d" width="860" height="%[1]d" xml:space="preserve">
<title>The output of the quick start, recorded by make recording</title>
<style>
text { font: 13px ui-monospace, Menlo, Consolas, monospace; white-space: pre; animation: %vs step-end infinite }
@media (prefers-reduced-motion) { text { animation-duration: 0s } }
%s</style>
<rect width="100%%" height="100%%" rx="8" fill="#161b22"/>
%s</svg>
`, y+18, loop, &styles, &texts)
}
