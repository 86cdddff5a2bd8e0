# A service that a release covers has a baseline, which keeps untagged requests off the canaries.
package main

deny contains finding("baseline", release, problem) if {
	some release in releases
	some name, _ in release.spec.services
	not services[name]
	problem := sprintf("covers the service %q, which none of the files declares; check it together with a Service document that has a baseline", [name])
}

deny contains finding("baseline", service, problem) if {
	some release in releases
	some name, _ in release.spec.services
	some service in services[name]
	not has_baseline(service)
	problem := sprintf("has no baseline, but %s covers it; set baseline.version or baseline.tags", [release.subject])
}

# An empty baseline is valid, but it selects every instance, including the canaries.
has_baseline(service) if field(service.spec, ["baseline", "version"], "") != ""

has_baseline(service) if count(service.spec.baseline.tags) > 0
