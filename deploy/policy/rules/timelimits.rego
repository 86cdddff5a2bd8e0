# The total time limit of a route, timeouts.request, is neither off nor extreme.
package main

default_timeouts := {"request": "15s", "per_try": "0s"}

# timeout returns the value that applies to a route, and where it is set.
timeout(route, key) := {"value": value, "origin": ""} if {
	value := field(route.spec, ["timeouts", key], null)
	value != null
} else := {"value": value, "origin": sprintf(" (from %s in %s)", [service.subject, service.file])} if {
	service := min(services[upstream_host(route)])
	value := field(service.spec, ["timeouts", key], null)
	value != null
} else := {"value": default_timeouts[key], "origin": " (the default)"}

describe_timeout(route, key) := sprintf("timeouts.%s %v%s", [key, found.value, found.origin]) if {
	found := timeout(route, key)
}

request_timeout_fault(value) := "is not a duration" if {
	not nanoseconds(value)
} else := "means no limit" if {
	nanoseconds(value) == 0
} else := "is too long" if {
	nanoseconds(value) > nanoseconds(settings.max_request_timeout)
} else := "is too short" if {
	nanoseconds(value) < nanoseconds(settings.min_request_timeout)
}

deny contains finding("time-limit", route, problem) if {
	some route in routes
	fault := request_timeout_fault(timeout(route, "request").value)
	problem := sprintf(
		"%s %s; set it to between %v and %v",
		[describe_timeout(route, "request"), fault, settings.min_request_timeout, settings.max_request_timeout],
	)
}

warn contains finding("time-limit", route, problem) if {
	some route in routes
	total := nanoseconds(timeout(route, "request").value)
	total > 0
	nanoseconds(timeout(route, "per_try").value) >= total
	problem := sprintf(
		"%s leaves no time for a retry within %s; shorten per_try, or set it to 0",
		[describe_timeout(route, "per_try"), describe_timeout(route, "request")],
	)
}
