# Keys by their old names.
- id: old
  path: /old
  upstream: http://shop
  timeouts: { total: 3s, head: 1s }
  retries: { on: [reset] }
  query: { total: "1", request: "2" } # not keys of the schema
- apiVersion: grayfed/v1
  kind: Service
  metadata: { name: shop }
  spec:
    balance: consistent-hash
    hash: [{ cookie: session }]
    load_bound: 1.15
    limits: { max_requests: 5, max_service_requests: 50 }
    breaker: { failure_ratio: 0.5, min_requests: 8, open_for: 5s, trials: 2 }
