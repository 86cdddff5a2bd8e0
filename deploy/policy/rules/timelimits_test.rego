package main

test_extreme_time_limits_are_denied if {
	every value in [0, "0", "0s", "99ms", "1m0.5s", "1h", "soon", 30] {
		denied([a_route({"timeouts": {"request": value}})], {}) == {"time-limit Route/r"}
	}
}

test_reasonable_time_limits_pass if {
	every value in [null, "100ms", "1.5s", "0m60s"] {
		denied([a_route({"timeouts": {"request": value}})], {}) == set()
	}
}

test_a_route_inherits_from_its_service if {
	unlimited := a_service({"timeouts": {"request": 0}})
	every upstream in ["users", "http://users:8080", "h2c://Users./"] {
		denied([unlimited, a_route({"upstream": upstream})], {}) == {"time-limit Route/r"}
	}
	denied([unlimited, a_route({"timeouts": {"request": "3s"}})], {}) == set()
	denied([unlimited, a_route({"upstream": "https://users.example.com"})], {}) == set()
}

test_zero_on_a_route_overrides_its_service if {
	values := [a_service({"timeouts": {"request": "3s"}}), a_route({"timeouts": {"request": 0}})]
	denied(values, {}) == {"time-limit Route/r"}
}

test_the_limits_come_from_the_settings if {
	denied([a_route({})], {"max_request_timeout": "10s"}) == {"time-limit Route/r"}
	denied([a_route({"timeouts": {"request": "5m"}})], {"max_request_timeout": "5m"}) == set()
}

test_per_try_leaves_time_for_a_retry if {
	service := a_service({"timeouts": {"per_try": "3s"}})
	warned([service, a_route({"timeouts": {"request": "3s"}})], {}) == {"time-limit Route/r"}
	warned([service, a_route({})], {}) == set()
	warned([service, a_route({"timeouts": {"request": "3s", "per_try": 0}})], {}) == set()
}
