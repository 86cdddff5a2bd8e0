edge: az1-edge
revision: 42
digest: 8c1f0e9d7b6a5c4d3e2f1a0b9c8d7e6f
clock: 977
instances: 4
unhealthy: 1
edges:
  - id: az1-edge
    zone: az1
    region: east
    status: alive
    incarnation: 1
    data: 127.0.0.1:8081
    admin: http://127.0.0.1:9081
    revision: 42
    clock: 977
    digest: 8c1f0e9d7b6a5c4d3e2f1a0b9c8d7e6f
    config: 878f63c87b3700886194d774e296796a
    lag_ms: 3
    view_age_ms: 12
  - id: az2-edge
    zone: az2
    region: east
    status: dead
    incarnation: 1
    revision: 40
    clock: 970
    digest: "1111111111111111"
    config: 878f63c87b3700886194d774e296796a
    lag_ms: 0
    view_age_ms: 61500
  - id: az3-edge
    zone: az3
    region: south
    status: unknown
    incarnation: 0
    revision: 0
    clock: 0
    digest: ""
    config: ""
    lag_ms: 0
    view_age_ms: 0
registry:
  synced: true
  from_cache: false
  stale_since: "2026-01-02T03:04:05Z"
  view_age_ms: 2500
  registered: true
  owned: 2
  orphans: 1
  stale: 1
  queued: 1
  error: 'watch: connection refused'
documents:
  hash: 878f63c87b3700886194d774e296796a
  applied_at: "2026-01-02T02:00:00Z"
  error: 'documents.yaml:3:5: spec.path: found "x", allowed a path'
  warnings:
    - 'documents.yaml:9:1: spec.services.users: found a selector that overlaps the baseline, allowed selectors that no instance matches twice'
settings_error: 'edge.yaml:7:3: listen.adress: found an unknown field, allowed address'
