package main

import (
	"errors"
	"io"
	"io/fs"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

// TestGitOpsExamplesUseRealFlags parses each grayfed command in deploy/gitops without running it.
func TestGitOpsExamplesUseRealFlags(t *testing.T) {
	const dir = "../../deploy/gitops"
	found := make(map[string]int)
	err := filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		for _, args := range exampleCommands(t, path) {
			found[entry.Name()]++
			if err := parseCommand(args); err != nil {
				t.Errorf("%s: grayfed %s: %v", path, strings.Join(args, " "), err)
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range []string{"README.md", "github-actions.yaml", "gitlab-ci.yaml", "job.yaml", "kustomization.yaml"} {
		if found[file] == 0 {
			t.Errorf("found no command in %s", file)
		}
	}
}

func TestParseCommandRejectsMistakes(t *testing.T) {
	for line, valid := range map[string]bool{
		"validate -o sarif a": true, "validat a": false, "validate --sarif a": false, "validate -o xml a": false, "validate": false,
	} {
		if err := parseCommand(strings.Fields(line)); (err == nil) != valid {
			t.Errorf("%s: %v", line, err)
		}
	}
}

// parseCommand checks the command, the flags, their values and the number of arguments.
func parseCommand(args []string) error {
	command, rest, err := newRootCommand().Find(args)
	if err != nil {
		return err
	}
	if !command.HasParent() {
		return errors.New("no such command")
	}
	if err := command.ParseFlags(rest); err != nil {
		return err
	}
	return command.ValidateArgs(command.Flags().Args())
}

// exampleCommands returns the arguments of the grayfed commands in a file: shell commands, the
// args of containers, and the flags that kustomize patches add to the args of the Job.
func exampleCommands(t *testing.T, path string) (commands [][]string) {
	t.Helper()
	text := readDoc(t, path)
	// A command begins a line, a list item, a step or code in Markdown, or follows an operator.
	shell := regexp.MustCompile("(?m)(?:^ *(?:- |run: )?|`|[|&;] )grayfed ([^`|&;>#\n]+)")
	for _, match := range shell.FindAllStringSubmatch(strings.ReplaceAll(text, "2>&1", ""), -1) {
		commands = append(commands, strings.Fields(match[1]))
	}
	for _, match := range regexp.MustCompile(`/args/-, value: (\S+)`).FindAllStringSubmatch(text, -1) {
		commands = append(commands, []string{"apply", match[1]})
	}
	if filepath.Ext(path) != ".yaml" {
		return commands
	}
	for decoder := yaml.NewDecoder(strings.NewReader(text)); ; {
		var job struct {
			Spec struct {
				Template struct {
					Spec struct{ Containers []struct{ Args []string } }
				}
			}
		}
		if err := decoder.Decode(&job); errors.Is(err, io.EOF) {
			return commands
		} else if err != nil {
			t.Fatalf("%s: %v", path, err)
		}
		for _, container := range job.Spec.Template.Spec.Containers {
			commands = append(commands, container.Args)
		}
	}
}
