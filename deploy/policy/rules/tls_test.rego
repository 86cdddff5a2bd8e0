package main

with_tls(version) := an_edge({"listeners": [{"name": "public", "address": ":443", "tls": {"min_version": version}}]})

test_old_tls_is_denied if {
	every version in ["1.0", 1.1, "TLSv1"] {
		denied([with_tls(version)], {}) == {"tls-version Listener/public"}
	}
}

test_tls_12_and_newer_pass if {
	every version in [null, "1.2", 1.3, "${TLS}"] {
		denied([with_tls(version)], {}) == set()
	}
}

test_the_settings_can_require_tls_13 if {
	every version in [null, "1.2", "${TLS}"] {
		denied([with_tls(version)], {"min_tls_version": 1.3}) == {"tls-version Listener/public"}
	}
	denied([with_tls("1.3")], {"min_tls_version": 1.3}) == set()
}

test_public_cleartext_listeners_are_denied if {
	every listen in [
		{"address": ":80"},
		{"address": "[::]:80", "tls": null},
		{"address": "10.0.0.1:80", "redirect_https": false},
		{"address": "${ADDRESS}"},
	] {
		denied([an_edge({"listen": listen})], {}) == {"cleartext Listener/listen"}
	}
}

test_the_default_listener_is_public_cleartext if {
	denied([{"id": "e", "zone": "az1"}], {}) == {"cleartext Listener/listen"}
}

test_loopback_and_redirecting_listeners_pass if {
	every listen in [
		{"address": "localhost:80"},
		{"address": "[::1]:80"},
		{"address": "127.0.0.2:${PORT:-80}"},
		{"address": ":80", "redirect_https": true},
		{"address": ":80", "redirect_https": 8443},
	] {
		denied([an_edge({"listen": listen})], {}) == set()
	}
}

test_etcd_needs_tls_off_loopback if {
	denied([an_edge({"etcd": {"endpoints": ["http://10.0.0.1:2379"]}})], {}) == {"cleartext etcd"}
	denied([an_edge({"etcd": {"endpoints": ["https://10.0.0.1:2379", "http://127.0.0.1:2379"]}})], {}) == set()
}

test_cleartext_upstreams_get_a_warning if {
	every upstream in ["http://legacy.example.com", "H2C://10.0.0.1:50051", "http://127.0.0.1.example.com"] {
		warned([a_route({"upstream": upstream})], {}) == {"cleartext Route/r"}
		denied([a_route({"upstream": upstream})], {}) == set()
	}
}

test_other_upstreams_get_no_warning if {
	every upstream in ["users", "http://users", "https://example.com", "h2://example.com", "http://[::1]:8080"] {
		warned([a_service({}), a_route({"upstream": upstream})], {}) == set()
	}
}
