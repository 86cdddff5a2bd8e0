# Reads the limits and exceptions of settings.yaml, and words the messages.
package main

defaults := {
	"min_tls_version": "1.2",
	"min_request_timeout": "100ms",
	"max_request_timeout": "1m",
	"internal_hosts": [],
	"exceptions": {},
}

policies := {"wildcard-host", "tls-version", "cleartext", "rate-limit", "baseline", "time-limit"}

default given := {}

given := data.grayfed

settings[key] := field(given, key, fallback) if some key, fallback in defaults

# finding returns the result for a document, a listener or etcd. It is undefined if the settings
# have an exception.
finding(policy, about, problem) := result if {
	not excepted(policy, about.subject)
	result := {
		"msg": sprintf("%s: %s: %s [%s]", [about.file, about.subject, problem, policy]),
		"policy": policy,
		"subject": about.subject,
		# conftest knows no lines, and with --combine it would call every file "Combined".
		"_loc": {"file": about.file, "line": 1},
	}
}

excepted(policy, subject) if is_reason(settings.exceptions[policy][subject])

is_reason(value) if {
	is_string(value)
	trim_space(value) != ""
}

# A mistake in the settings must not turn a policy off silently.
deny contains sprintf("policy settings: found the key %q, allowed %s", [key, concat(", ", object.keys(defaults))]) if {
	some key in (object.keys(given) - object.keys(defaults))
}

deny contains sprintf("policy settings: %s: found %v, allowed a duration with a unit", [key, settings[key]]) if {
	some key in ["min_request_timeout", "max_request_timeout"]
	value := settings[key]
	not nanoseconds(value)
}

deny contains sprintf("policy settings: min_tls_version: found %v, allowed 1.2 or 1.3", [version]) if {
	version := text(settings.min_tls_version)
	not version in tls_versions
}

deny contains sprintf("policy settings: exceptions: found %q, allowed %s", [policy, concat(", ", policies)]) if {
	some policy in (object.keys(settings.exceptions) - policies)
}

deny contains sprintf("policy settings: exceptions.%s: %s has no reason; write SUBJECT: REASON", [policy, subject]) if {
	some policy, subjects in settings.exceptions
	some subject, reason in subjects
	not is_reason(reason)
}
