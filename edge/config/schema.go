package config

import (
	"encoding/json"
	"slices"
	"strconv"
	"strings"
	"time"
)

// schema is a JSON Schema, of draft 7: the newest that all editors understand.
type schema map[string]any

const draft7 = "http://json-schema.org/draft-07/schema#"

// BootstrapSchema returns the JSON Schema of edge.yaml.
func BootstrapSchema() []byte {
	s := treeOf(bootstrapKeys()).mapping(true)
	s["$schema"], s["title"] = draft7, "edge.yaml of grayfed"
	s["definitions"] = schema{"variable": schema{
		"type": "string", "pattern": `\$\{[^}]+\}`,
		"description": "An environment variable, ${NAME} or ${NAME:-default}, or the content of a file, ${file:/path}.",
	}}
	return s.encode()
}

// DocumentsSchema returns the JSON Schema of a file with documents.
func DocumentsSchema() []byte {
	document := schema{"type": "object", "additionalProperties": false}
	var kinds []any
	definitions := schema{"document": document}
	for _, kind := range []Kind{KindRoute, KindService, KindRelease} {
		tree := treeOf(documentKeys(kind))
		s := tree.mapping(false)
		properties, _ := s["properties"].(schema)
		definitions[string(kind)] = properties["spec"]
		kinds = append(kinds, schema{
			"if": schema{"properties": schema{"kind": schema{"const": kind}}, "required": []string{"kind"}},
			"then": schema{"properties": schema{
				"metadata": properties["metadata"], "spec": schema{"$ref": "#/definitions/" + string(kind)},
			}},
		})
		document["required"] = s["required"]
		document["properties"] = schema{
			"apiVersion": properties["apiVersion"], "kind": properties["kind"], "metadata": schema{}, "spec": schema{},
		}
		if kind == KindRoute {
			// A bare route is the spec with the name as id.
			spec := tree.below("spec")
			id := *tree.below("metadata").below("name")
			id.name = "id"
			spec.fields = append(spec.fields, &id)
			definitions["bareRoute"] = spec.mapping(false)
		}
	}
	document["allOf"] = kinds
	isDocument := schema{"anyOf": []any{schema{"required": []string{"apiVersion"}}, schema{"required": []string{"kind"}}}}
	return schema{
		"$schema": draft7, "title": "Documents of grayfed",
		"if": schema{"type": "array"},
		"then": schema{"items": schema{
			"if":   isDocument,
			"then": schema{"$ref": "#/definitions/document"},
			"else": schema{"$ref": "#/definitions/bareRoute"},
		}},
		"else":        schema{"$ref": "#/definitions/document"},
		"definitions": definitions,
	}.encode()
}

func (s schema) encode() []byte {
	text, err := json.MarshalIndent(s, "", "  ")
	if err != nil {
		panic(err) // plain maps, lists and values always encode
	}
	return append(text, '\n')
}

// entry is a key, all that it may be, and the keys below it.
type entry struct {
	key
	name   string
	forms  []form
	fields []*entry // of a mapping
	item   *entry   // the mappings of a list
}

// treeOf joins what was said of each key.
func treeOf(keys []key) *entry {
	root := &entry{}
	for _, k := range keys {
		at := root
		for name := range strings.SplitSeq(strings.ReplaceAll(k.field, "[0]", ".[]"), ".") {
			at = at.below(name)
		}
		if at.forms == nil {
			at.key = k
		}
		at.forms = append(at.forms, k.form)
	}
	return root
}

// below returns the entry of a key, a new one if need be.
func (e *entry) below(name string) *entry {
	if name == "[]" {
		if e.item == nil {
			e.item = &entry{}
		}
		return e.item
	}
	i := slices.IndexFunc(e.fields, func(f *entry) bool { return f.name == name })
	if i < 0 {
		i = len(e.fields)
		e.fields = append(e.fields, &entry{name: name})
	}
	return e.fields[i]
}

// placeholder reports whether the key stands for names of the operator's own.
func (e *entry) placeholder() bool { return e.name == strings.ToUpper(e.name) }

// mapping is the schema of a mapping with the keys below e. With variables, values
// may be ${NAME}.
func (e *entry) mapping(variables bool) schema {
	properties, required := schema{}, []string{}
	s := schema{"type": "object", "additionalProperties": false}
	for _, f := range e.fields {
		switch {
		case f.placeholder():
			s["additionalProperties"] = f.schema(variables)
			return s
		case f.required:
			required = append(required, f.name)
		}
		properties[f.name] = f.schema(variables)
	}
	s["properties"] = properties
	if len(required) > 0 {
		s["required"] = required
	}
	return s
}

// schema is that of the key's value.
func (e *entry) schema(variables bool) schema {
	var forms []schema
	for _, f := range e.forms {
		forms = append(forms, e.form(f, variables)...)
	}
	s := anyOf(forms)
	s["description"] = e.description()
	if e.value != nil && !e.required {
		s["default"] = e.value
	}
	return s
}

func anyOf(forms []schema) schema {
	if len(forms) == 1 {
		return forms[0]
	}
	return schema{"anyOf": forms}
}

// description is the meaning, with what a schema has no words for.
func (e *entry) description() string {
	text := e.meaning
	if e.key.form.is == aDuration {
		text += " " + e.key.form.span() + "."
	}
	if e.instead != "" {
		text += " Default: " + e.instead + "."
	}
	return text
}

// span is the bounds of a number or a duration: "10ms to 24h".
func (f form) span() string {
	if f.is == aDuration {
		return spell(time.Duration(f.least)) + " to " + spell(time.Duration(f.most))
	}
	number := func(x float64) string { return strconv.FormatFloat(x, 'f', -1, 64) }
	return number(f.least) + " to " + number(f.most)
}

// form lists the schemas of one form: a value has one of them.
func (e *entry) form(f form, variables bool) (forms []schema) {
	truth := schema{"enum": []any{true, false, "on", "off"}}
	switch f.is {
	case aText, aPath:
		forms, variables = []schema{{"type": []string{"string", "number", "boolean"}}}, false
	case aWord:
		forms = []schema{{"enum": f.words}}
	case aFlag:
		forms = []schema{truth}
	case anInteger:
		forms = []schema{{"type": "integer", "minimum": f.least, "maximum": f.most}}
		if f.words != nil {
			forms = append(forms, truth)
		}
	case aNumber:
		forms = []schema{{"type": "number", "minimum": f.least, "maximum": f.most}}
	case aDuration:
		forms = []schema{{"type": "string", "pattern": `^([0-9]+(\.[0-9]+)?(ns|us|µs|ms|s|m|h))+$`}}
		if f.least == 0 {
			forms = append(forms, schema{"const": 0})
		}
		if f.off {
			forms = append(forms, schema{"enum": []any{false, "off"}})
		}
	case aNetwork:
		forms = []schema{{"type": "string", "pattern": `^[0-9a-fA-F:.]+(/[0-9]+)?$`}}
	case anAddress:
		forms = []schema{{"type": "string", "pattern": `^[0-9a-fA-F:.]+$`}}
	case aMapping, aSection:
		below := e
		if f.list > 0 {
			below = e.item
		}
		s := below.mapping(variables)
		if f.list == 0 && s["required"] == nil {
			s["type"] = []string{"object", "null"} // all of its keys may be comments
		}
		forms, variables = []schema{s}, false
	}
	if variables {
		forms = append(forms, schema{"$ref": "#/definitions/variable"})
	}
	if f.list > 0 {
		s := schema{"type": "array", "maxItems": f.list, "items": anyOf(forms)}
		if !e.required {
			s["type"] = []string{"array", "null"}
		}
		forms = []schema{s}
	}
	return forms
}
