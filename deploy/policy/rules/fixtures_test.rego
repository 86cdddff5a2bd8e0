package main

# files returns what conftest --combine makes of a file with these YAML documents.
files(values) := [{"path": "a.yaml", "contents": value} | some value in values]

# denied and warned return the policy and subject of each result, or the message if it has none.
denied(values, custom) := {label(result) | some result in results} if {
	results := deny with input as files(values) with data.grayfed as custom
}

warned(values, custom) := {label(result) | some result in results} if {
	results := warn with input as files(values) with data.grayfed as custom
}

label(result) := result if {
	is_string(result)
} else := concat(" ", [result.policy, result.subject])

# a_route returns a bare route that passes all policies, with changes.
a_route(changes) := object.union(
	{"id": "r", "host": "api.example.com", "upstream": "users", "rate_limit": {"rpm": 60}},
	changes,
)

an_envelope(kind, name, spec) := {"apiVersion": "grayfed/v1", "kind": kind, "metadata": {"name": name}, "spec": spec}

a_service(spec) := an_envelope("Service", "users", spec)

a_release := an_envelope("Release", "beta", {"services": {"users": {"version": "v2"}}})

# an_edge returns an edge.yaml that passes all policies, with changes.
an_edge(changes) := object.union({"id": "e", "zone": "az1", "listen": {"address": "127.0.0.1:8081"}}, changes)
