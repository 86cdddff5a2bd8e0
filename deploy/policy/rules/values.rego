# Reads single values as an edge reads them.
package main

# field returns the value at a key or a path. A key without a value counts as absent.
field(mapping, path, fallback) := value if {
	value := object.get(mapping, path, null)
	value != null
} else := fallback

as_list(value) := value if {
	is_array(value)
} else := [value]

# text returns a scalar as text. YAML reads a name like 404 or a version like 1.3 as a number.
text(value) := sprintf("%v", [value])

nanoseconds(duration) := time.parse_duration_ns(text(duration))

canonical_host(host) := trim_suffix(lower(text(host)), ".")

# address_host returns the host of host:port or [host]:port. The port may be absent.
address_host(address) := split(trim_prefix(address, "["), "]")[0] if {
	startswith(address, "[")
} else := split(address, ":")[0]

url_host(url) := canonical_host(address_host(split(url, "/")[2]))

is_loopback(host) if host in {"localhost", "::1"}

is_loopback(host) if regex.match(`^127(\.\d+){3}$`, host)
