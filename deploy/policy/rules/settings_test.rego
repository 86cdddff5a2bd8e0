package main

test_an_exception_covers_one_policy_and_one_subject if {
	values := [a_route({"host": "*", "rate_limit": null}), a_route({"id": "other", "host": "*"})]
	custom := {"exceptions": {"wildcard-host": {"Route/r": "a reason"}}}
	denied(values, custom) == {"rate-limit Route/r", "wildcard-host Route/other"}
}

test_an_exception_without_a_reason_does_not_count if {
	"wildcard-host Route/r" in denied([a_route({"host": "*"})], {"exceptions": {"wildcard-host": {"Route/r": " "}}})
}

test_mistakes_in_the_settings_are_denied if {
	every custom in [
		{"max_timeout": "1s"},
		{"max_request_timeout": 30},
		{"min_tls_version": "1.1"},
		{"exceptions": {"wildcard": {}}},
		{"exceptions": {"baseline": {"Service/users": null}}},
	] {
		some message in denied([], custom)
		startswith(message, "policy settings: ")
	}
}

test_settings_are_optional if {
	count(deny) == 0 with input as files([a_route({})])
	count(deny) == 1 with input as files([a_route({"timeouts": {"request": "2m"}})])
}
