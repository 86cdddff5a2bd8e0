package main

import (
	"fmt"
	"runtime"

	"github.com/spf13/cobra"
)

func newVersionCommand() *cobra.Command {
	var as format
	command := &cobra.Command{
		Use:     "version",
		Short:   "Print the version",
		Example: "  grayfed version\n  grayfed version -o json",
		Args:    noArguments,
		RunE: func(cmd *cobra.Command, _ []string) error {
			about := struct {
				Version  string `json:"version"`
				Go       string `json:"go"`
				Platform string `json:"platform"`
			}{version, runtime.Version(), runtime.GOOS + "/" + runtime.GOARCH}
			return as.print(cmd, about, fmt.Sprintf("grayfed %s (%s, %s)\n", about.Version, about.Go, about.Platform))
		},
	}
	as.register(command)
	return command
}
