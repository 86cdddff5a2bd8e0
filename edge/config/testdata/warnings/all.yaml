- id: hidden
  path: /same
  methods: [POST, GET]
  upstream: users
- id: a-winner
  path: /same
  methods: [GET, POST]
  upstream: users
- id: not-hidden
  path: /same
  methods: [GET, POST]
  priority: 1
  upstream: users
- apiVersion: grayfed/v1
  kind: Service
  metadata: { name: users }
  spec: { baseline: { tags: { track: stable } } }
- apiVersion: grayfed/v1
  kind: Release
  metadata: { name: v2 }
  spec: { services: { users: { version: v2 } } }
- apiVersion: grayfed/v1
  kind: Release
  metadata: { name: v3 }
  spec: { services: { users: { version: v3, tags: { track: canary } } } }
- apiVersion: grayfed/v1
  kind: Release
  metadata: { name: canary }
  spec: { services: { users: { tags: { track: canary } } } }
- apiVersion: grayfed/v1
  kind: Release
  metadata: { name: guarded }
  spec:
    services: { users: { version: v4, tags: { track: guarded } } }
    access: { claims: { "https://example.com/groups": [beta] }, claims_from: [web], networks: [10.0.0.0/8], signed: true }
    users: { sticky_by: [{ claim: sub }], always: { claim: { groups: beta }, header: { x-team: canary } } }
    steps: [{ percent: 5 }]
