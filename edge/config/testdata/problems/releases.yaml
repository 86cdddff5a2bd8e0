- { apiVersion: grayfed/v1, kind: Service, metadata: { name: users }, spec: { baseline: { version: v1 } } }
- { apiVersion: grayfed/v1, kind: Service, metadata: { name: plain }, spec: {} }
- apiVersion: grayfed/v1
  kind: Release
  metadata: { name: steps }
  spec:
    services: { users: { version: v2 }, plain: { version: v2 } }
    ready: { zones: [all], min_instances: 0 }
    steps:
      - { percent: 10, for: 5 }
      - { percent: 5 }
      - { percent: 120 }
      - { percent: 100, for: 5m }
- apiVersion: grayfed/v1
  kind: Release
  metadata: { name: users }
  spec:
    services: { users: { version: v3 } }
    ready: { zones: az1 }
    steps: [{ percent: 100 }, { percent: 50 }]
    users:
      sticky_by: [{ claim: sub }, { client_ip: true }, { header: x-user }]
      set_cookie: { name: session }
      always: {}
      never: { claim: { plan: enterprise } }
    analysis:
      errors: { tolerate: 0.5 }
      checks:
        - { name: twice, url: "prometheus:9090", query: up }
    webhooks:
      - { name: twice, url: "https://user:password@example.com", when: [never] }
- apiVersion: grayfed/v1
  kind: Release
  metadata: { name: no-steps }
  spec:
    services: { users: { version: v4 } }
    percent: 5
    users: { sticky_by: [{ header: x-user }] }
- apiVersion: grayfed/v1
  kind: Release
  metadata: { name: empty-rule }
  spec:
    services: { users: { version: empty-rule } }
    access:
- apiVersion: grayfed/v1
  kind: Release
  metadata: { name: nobody }
  spec:
    services: { users: { version: nobody } }
    access: { signed: false }
- apiVersion: grayfed/v1
  kind: Release
  metadata: { name: bad-rule }
  spec:
    services: { users: { version: bad-rule } }
    access: { claims: { groups: [], "a b": [c], plan: }, networks: [10.0.0.1/8], claims_from: ["*"] }
