valid: false
files:
  - edge.yaml
  - routes.yaml
edges:
  - edge.yaml
routes: 0
services: 0
releases: 0
rewrites: []
problems:
  - file: edge.yaml
    line: 2
    column: 7
    field: zone
    found: '"az 1"'
    allowed: 1 to 128 of a-z A-Z 0-9 . _ -, beginning with a letter or digit
  - file: edge.yaml
    line: 5
    column: 12
    field: listen.address
    found: '"8081"'
    allowed: ip:port, localhost:port or :port
  - file: edge.yaml
    line: 6
    column: 3
    field: listen.colour
    found: an unknown field
    allowed: address, http2, limits, max_connections, proxy_protocol, redirect_https, timeouts or tls
  - file: routes.yaml
    line: 1
    column: 3
    field: '[0].upstream'
    found: nothing
    allowed: a service's name, or scheme://host:port without a path, where the scheme is http, https, h2c or h2
  - file: routes.yaml
    line: 2
    column: 9
    field: '[0].path'
    found: '"users"'
    allowed: a path beginning with /
  - file: routes.yaml
    line: 3
    column: 3
    field: '[0].upstrem'
    found: an unknown field
    allowed: upstream (most likely), else addresses, auth, concurrency_limit, cors, explain, hash, headers, host, id, methods, path, preview, priority, query, rate_limit, request_headers, response_headers, retries, rewrite, shared_with, tags or timeouts
warnings: []
