package main

test_a_released_service_needs_a_baseline if {
	every spec in [null, {}, {"baseline": {}}, {"baseline": {"version": "", "tags": {}}}] {
		denied([a_release, a_service(spec)], {}) == {"baseline Service/users"}
	}
	denied([a_release, object.remove(a_service({}), ["spec"])], {}) == {"baseline Service/users"}
}

test_a_released_service_must_be_declared if denied([a_release], {}) == {"baseline Release/beta"}

test_a_version_or_tags_are_a_baseline if {
	every baseline in [{"version": "v1"}, {"version": 1}, {"tags": {"track": "stable"}}] {
		denied([a_release, a_service({"baseline": baseline})], {}) == set()
	}
}

test_other_services_need_no_baseline if denied([a_service({})], {}) == set()
