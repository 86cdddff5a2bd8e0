- id: completions
  path: /completions
  upstream: "http://models.internal"
  addresses: { allow: [10.0.0.0/8, "fd00::/8"], deny: [10.0.0.1] }
  rate_limit:
    - { name: address, rps: 10, key: client_ip, cost: 2 }
    - { name: plan, rpm: 6000, burst: 1000, key: [header x-tenant, path], scope: global, shared: true, cost: header x-cost }
    - { name: tokens, rps: 100, cost: { tokens: 5, response_header: x-used } }
  concurrency_limit: { max: 4, key: header x-tenant }
