# Every key of the schema once.
apiVersion: grayfed/v1
kind: Route
metadata:
  name: users
spec:
  host: "*.example.com"
  path: /api/{version:v[0-9]+}/users/**
  methods: [GET, POST]
  headers:
    - { name: x-tenant, exact: acme }
    - { name: x-beta, present: false }
  query:
    debug: { regex: "[01]" }
    lang: en
  priority: 10
  upstream: users
  tags: trusted
  explain: on
  rate_limit: { rpm: 60 }
  timeouts: { connect: 100ms, response_header: 1s, idle: 0, per_try: 2s, request: 10s }
  rewrite: { strip_prefix: /api/v1, host: upstream }
  request_headers:
    set: { X-Route: "${route}", X-Api-Key: "cost: $$5" }
    add: { X-Seen-By: "${edge}" }
    remove: [X-Internal]
  response_headers: { set: { Strict-Transport-Security: max-age=31536000 }, remove: [Server] }
  retries: { attempts: 2, retry_on: [reset, gateway-error, reset] }
  hash: [{ cookie: session }, { client_ip: true }]
---
apiVersion: grayfed/v1
kind: Service
metadata: { name: users }
spec:
  baseline: { version: v1, tags: { track: stable } }
  zone_capacity: { az1: 400, az2: 300 }
  health_path: /ready
  balance: consistent-hash
  hash: [{ header: x-user }, { query: user }]
  hash_balance_factor: 150
  limits: { max_requests_per_endpoint: 500, max_requests_per_service: 2000, queue: { size: 100, timeout: 250ms } }
  breaker: { failure_ratio: 0.5, min_requests: 8, open_for: 5s, window: 20s, half_open_requests: 2 }
  timeouts: { connect: 50ms, tls: 300ms, request: 5s }
---
# A list may mix documents and bare routes; anchors are fine.
- apiVersion: grayfed/v1
  kind: Release
  metadata: { name: v2-beta }
  spec:
    services:
      users: &canary { version: v2 }
      orders: *canary
    fallback: permissive
    paused: true
- apiVersion: grayfed/v1
  kind: Service
  metadata: { name: orders }
  spec:
    baseline: { version: v1 }
    probe: grpc
    balance: weighted-round-robin
    limits: { max_requests_per_endpoint: 10, queue: { size: 1 } }
    breaker: steady
- id: orders-by-url
  path: /orders/{id}
  rewrite: { replace_prefix: { from: /orders, to: /internal/orders }, host: keep }
  upstream: http://orders:9999/
- id: external
  path: /ext
  rewrite: { regex: { from: "/(ext)", to: /$1 }, host: api.example.net:443 }
  upstream: https://API.example.net
- id: by-address
  path: /six
  upstream: http://[2001:db8::1]:8080
