package config

import (
	"fmt"
	"strings"
)

// Reference is REFERENCE.md.
func Reference() string {
	var out strings.Builder
	out.WriteString(`# All keys of the configuration

This page is made from the code that decodes the configuration:
` + "`go test ./edge/config -update`" + ` writes it.

- A key without a default may be left out.
- A duration has a unit: ` + "`250ms`, `10s`, `1m30s`, `24h`" + `. 0 may stand without one.
- True and false may be written as on and off.
- A relative path starts from the folder of edge.yaml.
- ` + "`a[].b`" + ` is the key b of each item of the list a. A name in capitals, as in
  ` + "`zones.ZONE.reach`" + `, stands for names of your own.

## edge.yaml

`)
	var general, sections []*entry
	for _, e := range treeOf(bootstrapKeys()).fields {
		if e.fields == nil && e.item == nil {
			general = append(general, e)
		} else {
			sections = append(sections, e)
		}
	}
	table(&out, "", general)
	for _, e := range sections {
		fmt.Fprintf(&out, "\n### %s\n\n%s\n\n", e.name, markdown(e.meaning))
		if e.item != nil {
			table(&out, e.name+"[].", e.item.fields)
		} else {
			table(&out, e.name+".", e.fields)
		}
	}

	out.WriteString("\n## Documents\n\n")
	document := treeOf(documentKeys(KindRoute))
	for _, name := range []string{"metadata", "spec"} {
		document.below(name).fields = nil
	}
	table(&out, "", document.fields)
	for _, kind := range []Kind{KindRoute, KindService, KindRelease} {
		document := treeOf(documentKeys(kind))
		fmt.Fprintf(&out, "\n### %s\n\n%s\n", kind, markdown(document.below("metadata").below("name").meaning))
		if kind == KindRoute {
			out.WriteString("In a bare list of routes, the key id has the name, and the keys of spec are next to it.\n")
		}
		out.WriteString("\n")
		table(&out, "spec.", document.below("spec").fields)
	}
	return out.String()
}

// table writes a row for each key, and for those below it.
func table(out *strings.Builder, prefix string, keys []*entry) {
	out.WriteString("| key | type | default | meaning |\n|---|---|---|---|\n")
	var rows func(prefix string, keys []*entry)
	rows = func(prefix string, keys []*entry) {
		for _, e := range keys {
			fmt.Fprintf(out, "| `%s` | %s | %s | %s |\n", prefix+e.name, typeOf(e), defaultOf(e), markdown(e.meaning))
			rows(prefix+e.name+".", e.fields)
			if e.item != nil {
				rows(prefix+e.name+"[].", e.item.fields)
			}
		}
	}
	rows(prefix, keys)
}

func markdown(text string) string {
	return strings.NewReplacer("*", `\*`, "<", "&lt;", "|", `\|`).Replace(text)
}

func defaultOf(e *entry) string {
	switch {
	case e.placeholder():
		return ""
	case e.required:
		return "required"
	case e.instead != "":
		return markdown(e.instead)
	case e.value == nil:
		return ""
	}
	return "`" + strings.ReplaceAll(fmt.Sprint(e.value), " ", ", ") + "`" // lists as in YAML
}

func typeOf(e *entry) string {
	var types []string
	for _, f := range e.forms {
		types = append(types, formText(f))
	}
	return strings.Join(types, ", or ")
}

func formText(f form) string {
	text := map[kind]string{
		aText: "text", aPath: "path", aWord: "`" + strings.Join(f.words, "`, `") + "`", aFlag: "true or false",
		anInteger: "whole number", aNumber: "number", aDuration: "duration",
		aNetwork: "network", anAddress: "IP", aMapping: "mapping", aSection: "mapping",
	}[f.is]
	if f.list > 0 {
		text = "list of " + text
		if f.is != aWord {
			text += "s"
		}
	}
	if f.least < f.most {
		text += ", " + f.span()
	}
	if f.is == anInteger && f.words != nil {
		text += ", or true or false"
	}
	if f.off {
		text += ", or off"
	}
	return text
}
