- id: route
  path: /r
  upstream: plain
  timeouts: { tls: 2m, per_try: -1s, header: 1s }
  retries: { attempts: 2, retry_on: [reset, whenever] }
  hash: [{ header: x-user }]
- id: keys
  path: /k
  upstream: hashed
  retries: { retry_on: [] }
  hash: [{ header: a, cookie: b }, { client_ip: off }, { claim: sub }, { query: "a b" }, 7]
- apiVersion: grayfed/v1
  kind: Service
  metadata: { name: plain }
  spec:
    hash: [{ cookie: session }]
    hash_balance_factor: 200
    limits: { queue: { timeout: 2m } }
    breaker: sometimes
- apiVersion: grayfed/v1
  kind: Service
  metadata: { name: hashed }
  spec:
    balance: consistent-hash
    hash_balance_factor: 100
    limits: { max_requests_per_endpoint: 0, max_requests_per_service: many, queue: { size: -1 } }
    breaker: { failure_ratio: 1.5, min_requests: 5, open_for: 10ms, halfopen: 3 }
    timeouts: { request: 25h }
- apiVersion: grayfed/v1
  kind: Service
  metadata: { name: more }
  spec: { balance: consistent-hash, hash: [], breaker: { failure_ratio: .nan, half_open_requests: 0, window: 2h }, probe: connect }
