package main

test_every_form_of_a_route_is_checked if {
	bare := a_route({"host": "*"})
	envelope := an_envelope("Route", "r", object.remove(bare, ["id"]))
	every value in [bare, envelope, [bare], [a_service({}), envelope]] {
		denied([null, an_edge({}), value], {}) == {"wildcard-host Route/r"}
	}
}

test_a_name_may_be_a_number if {
	denied([a_route({"id": 404, "host": "*"})], {}) == {"wildcard-host Route/404"}
}

test_other_kinds_are_ignored if {
	certificate := an_envelope("Certificate", "c", {"hosts": ["*.example.com"], "secret": "c"})
	foreign := object.union(an_envelope("Route", "r", {}), {"apiVersion": "route.openshift.io/v1"})
	denied([certificate, foreign, [], null], {}) == set()
}

test_combine_is_required if {
	every value in [a_route({}), [a_route({"path": "/"})]] {
		some message in deny with input as value
		contains(message, "--combine")
	}
}
