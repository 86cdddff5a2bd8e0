- id: bad id
  path: users
  host: http://x
  methods: GET
  priority: high
  upstream: users:8080
  tags: some
  explain: maybe
  rate_limit: { rpm: 0, burst: -1 }
  timeouts: { request: 3, response_header: 5m0s, idle: soon, connect: 2m }
  retries: 2
- id: r2
  path: "/{a:[}"
  methods: [get, CONNECT, [x]]
  upstream: http://user:pw@host/base?x
  headers: [{ name: "a b", exact: x }, { name: a }, { exact: x }, { name: b, regex: "(" }]
  query: { a: { exact: x, present: true }, b: [1], c: }
- id: 7
  path: /seven
  upstream:
  priority: 010
  rate_limit: {}
- just text
- id: r4
  path: /a/../b
  upstream: ftp://host
- { id: empty-upstream, upstream: "" }
