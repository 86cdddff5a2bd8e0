package main

import (
	"errors"

	"github.com/spf13/cobra"

	"github.com/grayfed/grayfed/edge/config"
)

func newSchemaCommand() *cobra.Command {
	schemas := map[string]func() []byte{"edge": config.BootstrapSchema, "documents": config.DocumentsSchema}
	return &cobra.Command{
		Use:   "schema edge|documents",
		Short: "Print the JSON Schema of edge.yaml or of documents, for editors",
		Long: `Prints the JSON Schema of edge.yaml or of documents. With it, editors complete keys,
show what they mean, and mark mistakes. An editor with yaml-language-server, such as
VS Code with the YAML extension, finds it by the first line of a file:

  # yaml-language-server: $schema=edge.schema.json`,
		Example: `  grayfed schema edge > /etc/grayfed/edge.schema.json
  grayfed schema documents > /etc/grayfed/documents.schema.json`,
		ValidArgs: []cobra.Completion{"edge", "documents"},
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) != 1 || schemas[args[0]] == nil {
				return errors.New("name a schema: grayfed schema edge, or grayfed schema documents")
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			_, err := cmd.OutOrStdout().Write(schemas[args[0]]())
			return err
		},
	}
}
