# Traffic that leaves the machine uses TLS 1.2 or newer.
package main

tls_versions := {"1.2", "1.3"}

# The main listener also exists if edge.yaml does not mention it.
listeners contains {"file": edge.file, "subject": "Listener/listen", "spec": field(edge.value, "listen", {})} if {
	some edge in edges
}

listeners contains {"file": edge.file, "subject": sprintf("Listener/%v", [field(spec, "name", "")]), "spec": spec} if {
	some edge in edges
	some spec in edge.value.listeners
}

deny contains finding("tls-version", listener, problem) if {
	some listener in listeners
	is_object(listener.spec.tls)
	version := text(field(listener.spec.tls, "min_version", "1.2"))
	not is_new_enough(version)
	problem := sprintf("accepts TLS %s; set tls.min_version to \"%v\"", [version, settings.min_tls_version])
}

is_new_enough(version) if {
	version in tls_versions
	version >= text(settings.min_tls_version)
}

# The value of a variable is unknown here, but an edge accepts nothing below 1.2.
is_new_enough(version) if {
	contains(version, "${")
	text(settings.min_tls_version) == "1.2"
}

deny contains finding("cleartext", listener, problem) if {
	some listener in listeners
	not is_object(field(listener.spec, "tls", null))
	not redirects(listener)
	address := text(field(listener.spec, "address", ":8081"))
	not is_loopback(address_host(address))
	problem := sprintf("serves requests without TLS on %q; set tls or redirect_https, or add an exception if a load balancer terminates TLS", [address])
}

redirects(listener) if listener.spec.redirect_https in {true, "on"}

redirects(listener) if is_number(listener.spec.redirect_https)

# Whoever can change the traffic to etcd decides where requests go.
deny contains finding("cleartext", {"file": edge.file, "subject": "etcd"}, problem) if {
	some edge in edges
	some url in edge.value.etcd.endpoints
	is_remote_cleartext(url)
	problem := sprintf("%s is reached without TLS; use https and etcd.tls", [url])
}

# This is only a warning, because many upstreams in a private network have no certificate. For a
# declared service, the instances choose the protocol and the URL's scheme does not matter.
warn contains finding("cleartext", route, problem) if {
	some route in routes
	is_remote_cleartext(route.spec.upstream)
	host := upstream_host(route)
	not services[host]
	problem := sprintf("forwards to %s without TLS; use https or h2", [route.spec.upstream])
}

is_remote_cleartext(url) if {
	regex.match(`(?i)^(http|h2c)://`, url)
	not is_loopback(url_host(url))
}
