package main

with_internal_hosts := {"internal_hosts": ["status.example.com", "*.corp.example"]}

test_public_routes_need_a_rate_limit if {
	every host in ["api.example.com", "corp.example", "evilcorp.example", "a.status.example.com"] {
		denied([a_route({"host": host, "rate_limit": null})], with_internal_hosts) == {"rate-limit Route/r"}
		denied([a_route({"host": host})], with_internal_hosts) == set()
	}
}

test_every_form_of_a_rate_limit_counts if {
	every limit in [{"rps": 1}, [{"rpm": 1, "key": "client_ip"}]] {
		denied([a_route({"rate_limit": limit})], with_internal_hosts) == set()
	}
	denied([a_route({"rate_limit": []})], with_internal_hosts) == {"rate-limit Route/r"}
}

test_a_route_without_a_host_is_public if {
	"rate-limit Route/r" in denied([{"id": "r", "upstream": "users"}], with_internal_hosts)
}

test_internal_routes_need_no_rate_limit if {
	every host in ["status.example.com", "a.corp.example", "A.B.Corp.Example."] {
		denied([a_route({"host": host, "rate_limit": null})], with_internal_hosts) == set()
	}
}
