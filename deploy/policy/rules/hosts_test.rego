package main

test_wildcard_hosts_are_denied if {
	every host in ["*", "*.example.com", "", null] {
		denied([a_route({"host": host})], {}) == {"wildcard-host Route/r"}
	}
	denied([object.remove(a_route({}), ["host"])], {}) == {"wildcard-host Route/r"}
}

test_exact_hosts_pass if {
	every host in ["api.example.com", "10.0.0.1", "[fd00::1]"] {
		denied([a_route({"host": host})], {}) == set()
	}
}
