package config

import (
	"encoding/json"
	"fmt"
	"strings"
)

// schema is a JSON Schema. Draft 7 is the newest that all editors understand.
type schema map[string]any

const draft7 = "http://json-schema.org/draft-07/schema#"

// bootstrapKeys returns the tree of all keys of edge.yaml.
func bootstrapKeys() *key { return mode{describing: true}.readEmpty(new(Bootstrap).decode) }

// documentKeys returns the tree of all keys of a kind of document.
func documentKeys(kind Kind) (root *key) {
	b := newSetBuilder(mode{describing: true}, 0)
	b.onRead = func(doc *draft) { root = doc.root }
	_, _ = b.build([]File{{Data: fmt.Appendf(nil, "{kind: %s, spec: {}}", kind)}}) // required keys are missing
	return root
}

// BootstrapSchema returns the JSON Schema of edge.yaml.
func BootstrapSchema() []byte {
	s := bootstrapKeys().mappingSchema(true)
	s["$schema"], s["title"] = draft7, "edge.yaml of grayfed"
	s["definitions"] = schema{"variable": schema{
		"type": "string", "pattern": `\$\{[^}]+\}`,
		"description": "An environment variable, ${NAME} or ${NAME:-default}, or the content of a file, ${file:/path}.",
	}}
	return s.encode()
}

// DocumentsSchema returns the JSON Schema of a file with documents.
func DocumentsSchema() []byte {
	route := documentKeys(KindRoute)
	document := route.mappingSchema(false)
	document["properties"] = schema{
		"apiVersion": route.child("apiVersion").schema(false), "kind": route.child("kind").schema(false), "metadata": schema{}, "spec": schema{},
	}
	// A bare route is the spec with the name as id.
	bare, id := route.child("spec"), route.child("metadata").child("name")
	id.name, bare.children = "id", append(bare.children, id)
	definitions := schema{"document": document, "bareRoute": bare.mappingSchema(false)}
	var kinds []schema
	for _, kind := range allKinds() {
		keys := documentKeys(kind)
		definitions[string(kind)] = keys.child("spec").schema(false)
		kinds = append(kinds, schema{
			"if":   schema{"properties": schema{"kind": schema{"const": kind}}, "required": []string{"kind"}},
			"then": schema{"properties": schema{"metadata": keys.child("metadata").schema(false), "spec": definition(string(kind))}},
		})
	}
	document["allOf"] = kinds
	isDocument := anyOf([]schema{{"required": []string{"apiVersion"}}, {"required": []string{"kind"}}})
	return schema{
		"$schema": draft7, "title": "Documents of grayfed", "definitions": definitions,
		"if":   schema{"type": "array"},
		"then": schema{"items": schema{"if": isDocument, "then": definition("document"), "else": definition("bareRoute")}},
		"else": definition("document"),
	}.encode()
}

func definition(name string) schema { return schema{"$ref": "#/definitions/" + name} }

func anyOf(forms []schema) schema {
	if len(forms) == 1 {
		return forms[0]
	}
	return schema{"anyOf": forms}
}

func (s schema) encode() []byte {
	text, err := json.MarshalIndent(s, "", "  ")
	if err != nil {
		panic(err) // plain maps, lists and values always encode
	}
	return append(text, '\n')
}

// placeholder reports whether the key stands for names that the user chooses.
func (k *key) placeholder() bool { return k.name == strings.ToUpper(k.name) }

// mappingSchema returns the schema of a mapping with k's children. With variables, any value may be ${NAME}.
func (k *key) mappingSchema(variables bool) schema {
	properties, required := schema{}, []string{}
	s := schema{"type": "object", "additionalProperties": false, "properties": properties}
	for _, child := range k.children {
		if child.placeholder() {
			return schema{"type": "object", "additionalProperties": child.schema(variables)}
		}
		properties[child.name] = child.schema(variables)
		if child.isRequired {
			required = append(required, child.name)
			s["required"] = required
		}
	}
	return s
}

// schema returns the schema of the key's value.
func (k *key) schema(variables bool) schema {
	var forms []schema
	for _, f := range k.forms {
		forms = append(forms, k.formSchemas(f, variables)...)
	}
	s, description := anyOf(forms), k.meaning
	if k.forms[0].is == aDuration {
		description += " " + k.forms[0].span() + "."
	}
	if k.defaultText != "" {
		description += " Default: " + k.defaultText + "."
	}
	s["description"] = description
	if value := k.plainValue(); value != nil && !k.isRequired {
		s["default"] = value
	}
	return s
}

// formSchemas returns the alternative schemas of one form.
func (k *key) formSchemas(f form, variables bool) (forms []schema) {
	boolean := schema{"enum": []any{true, false, "on", "off"}}
	switch f.is {
	case aText, aPath:
		forms, variables = []schema{{"type": []string{"string", "number", "boolean"}}}, false
	case aWord:
		forms = []schema{{"enum": f.words}}
	case aFlag:
		forms = []schema{boolean}
	case anInteger:
		forms = []schema{{"type": "integer", "minimum": f.least, "maximum": f.most}}
		if f.words != nil {
			forms = append(forms, boolean)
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
		parent := k
		if f.list > 0 {
			parent = k.items[0]
		}
		s := parent.mappingSchema(variables)
		if f.list == 0 && s["required"] == nil {
			s["type"] = []string{"object", "null"} // all of its keys may be commented out
		}
		forms, variables = []schema{s}, false
	}
	if variables {
		forms = append(forms, definition("variable"))
	}
	if f.list > 0 {
		s := schema{"type": "array", "maxItems": f.list, "items": anyOf(forms)}
		if !k.isRequired {
			s["type"] = []string{"array", "null"}
		}
		forms = []schema{s}
	}
	return forms
}
