# A public route has a rate limit. Every listener serves every route, so a route is public unless
# the settings list its host as internal.
package main

deny contains finding("rate-limit", route, problem) if {
	some route in routes
	not is_internal(canonical_host(field(route.spec, "host", "")))
	not has_rate_limit(route)
	problem := "is public and has no rate limit; set rate_limit.rpm, or add its host to internal_hosts in the policy settings"
}

has_rate_limit(route) if {
	some limit in as_list(field(route.spec, "rate_limit", []))
	some unit in ["rpm", "rps"]
	is_number(limit[unit])
}

is_internal(host) if {
	some name in settings.internal_hosts
	host == canonical_host(name)
}

is_internal(host) if {
	some pattern in settings.internal_hosts
	startswith(pattern, "*.")
	endswith(host, trim_prefix(canonical_host(pattern), "*"))
}
