# Limits and exceptions of the policies. The values here are the defaults.
grayfed:
  min_tls_version: "1.2"       # or "1.3"
  min_request_timeout: 100ms
  max_request_timeout: 1m
  # Hosts whose routes are not public, so they need no rate limit. Each is a name, or
  # "*.corp.example" for all subdomains. Clients choose the Host header: list a host only if
  # something in front of the edges keeps the public away from it.
  internal_hosts: []
  # By policy and subject, as a message names them. Each exception needs a reason.
  exceptions: {}
  # exceptions:
  #   wildcard-host:
  #     Route/tenants: Each customer has a subdomain.
  #   cleartext:
  #     Listener/listen: The load balancer terminates TLS.
