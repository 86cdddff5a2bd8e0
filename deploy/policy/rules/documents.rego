# Turns conftest's input into documents of one form, for the policies in the other files.
package main

# With --combine, the input is a list of {path, contents}.
combined if {
	is_array(input)
	every entry in input {
		is_string(entry.path)
		"contents" in object.keys(entry)
	}
}

deny contains "the policies compare documents with each other; run conftest with --combine" if not combined

# items holds each mapping at the top of a YAML document, or in a list there.
items contains {"file": entry.path, "value": value} if {
	combined
	some entry in input
	some value in as_list(entry.contents)
	is_object(value)
}

documents contains document(item.file, item.value.kind, item.value.metadata.name, field(item.value, "spec", {})) if {
	some item in items
	item.value.apiVersion == "grayfed/v1"
}

# A bare route is the spec of a Route, with the name in id.
documents contains document(item.file, "Route", item.value.id, item.value) if {
	some item in items
	not is_envelope(item.value)
	not is_edge(item.value)
}

document(file, kind, name, spec) := {
	"file": file,
	"kind": kind,
	"name": text(name),
	"subject": sprintf("%v/%v", [kind, name]),
	"spec": spec,
}

routes contains doc if {
	some doc in documents
	doc.kind == "Route"
}

releases contains doc if {
	some doc in documents
	doc.kind == "Release"
}

# services maps a name to a set, because invalid files may declare a service twice.
services[doc.name] contains doc if {
	some doc in documents
	doc.kind == "Service"
}

# edges holds the files with the settings of an edge.
edges contains item if {
	some item in items
	is_edge(item.value)
}

# is_envelope and is_edge tell files apart by the same keys as grayfed validate.
is_envelope(value) if {
	some key in ["apiVersion", "kind"]
	key in object.keys(value)
}

is_edge(value) if {
	not is_envelope(value)
	some key in ["zone", "documents", "listen", "admin", "etcd", "gossip"]
	key in object.keys(value)
}

# upstream_host returns the service that a route names, or the host of its URL. If a service has
# the name of that host, the route goes to the service.
upstream_host(route) := url_host(route.spec.upstream) if {
	contains(text(route.spec.upstream), "://")
} else := text(route.spec.upstream)
