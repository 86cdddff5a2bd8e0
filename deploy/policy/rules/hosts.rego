# A route names one host, so that it cannot take the requests of other teams' hosts.
package main

deny contains finding("wildcard-host", route, "has no host, so it matches every host; set host to one name") if {
	some route in routes
	field(route.spec, "host", "") == ""
}

deny contains finding("wildcard-host", route, problem) if {
	some route in routes
	contains(route.spec.host, "*")
	problem := sprintf("has the wildcard host %q; write one route for each host", [route.spec.host])
}
