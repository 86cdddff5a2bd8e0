package config

import (
	"fmt"
	"strings"
)

// Reference is REFERENCE.md.
func Reference() string {
	var out strings.Builder
	out.WriteString(`# All keys of the configuration

This page is generated from the code that decodes the configuration:
` + "`go test ./edge/config -update`" + ` writes it.

- A key without a default may be left out.
- A duration has a unit: ` + "`250ms`, `10s`, `1m30s`, `24h`" + `. Only 0 needs none.
- True and false may be written as on and off.
- A relative path starts from the folder of edge.yaml.
- ` + "`a[].b`" + ` is the key b of each item of the list a. A name in capitals, as in
  ` + "`zones.ZONE.reach`" + `, stands for names that you choose.

## edge.yaml

`)
	var general, sections []*key
	for _, e := range bootstrapKeys().children {
		if e.children == nil && e.items == nil {
			general = append(general, e)
		} else {
			sections = append(sections, e)
		}
	}
	table(&out, "", general)
	for _, e := range sections {
		fmt.Fprintf(&out, "\n### %s\n\n%s\n\n", e.name, markdown(e.meaning))
		if e.items != nil {
			table(&out, e.name+"[].", e.items[0].children)
		} else {
			table(&out, e.name+".", e.children)
		}
	}

	out.WriteString("\n## Documents\n\n")
	document := documentKeys(KindRoute)
	for _, name := range []string{"metadata", "spec"} {
		document.child(name).children = nil
	}
	table(&out, "", document.children)
	for _, kind := range []Kind{KindRoute, KindService, KindRelease, KindAuthenticator, KindCertificate} {
		document := documentKeys(kind)
		fmt.Fprintf(&out, "\n### %s\n\n%s\n", kind, markdown(document.child("metadata").child("name").meaning))
		if kind == KindRoute {
			out.WriteString("In a bare list of routes, the key id has the name, and the keys of spec are next to it.\n")
		}
		out.WriteString("\n")
		table(&out, "spec.", document.child("spec").children)
	}
	return out.String()
}

// table writes a row for each key, and for those below it.
func table(out *strings.Builder, prefix string, keys []*key) {
	out.WriteString("| key | type | default | meaning |\n|---|---|---|---|\n")
	var rows func(prefix string, keys []*key)
	rows = func(prefix string, keys []*key) {
		for _, e := range keys {
			fmt.Fprintf(out, "| `%s` | %s | %s | %s |\n", prefix+e.name, typeOf(e), defaultOf(e), markdown(e.meaning))
			rows(prefix+e.name+".", e.children)
			if e.items != nil {
				rows(prefix+e.name+"[].", e.items[0].children)
			}
		}
	}
	rows(prefix, keys)
}

func markdown(text string) string {
	return strings.NewReplacer("*", `\*`, "<", "&lt;", "|", `\|`).Replace(text)
}

func defaultOf(e *key) string {
	switch {
	case e.placeholder():
		return ""
	case e.isRequired:
		return "required"
	case e.defaultText != "":
		return markdown(e.defaultText)
	case e.plainValue() == nil:
		return ""
	}
	return "`" + strings.ReplaceAll(fmt.Sprint(e.plainValue()), " ", ", ") + "`" // lists as in YAML
}

func typeOf(e *key) string {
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
