events:
  - id: a-1
    type: instance.adopted
    time: "2026-01-02T03:04:05.0000006Z"
    service: user-service
    instance: az2-v1
    owner: az1-edge
    previous_owner: az2-edge
  - id: a-2
    type: instance.ejected
    time: "2026-01-02T03:04:06Z"
    service: user-service
    instance: az1-v1
    detail: 'GET /healthz: 404'
  - id: a-3
    type: edge.status
    time: "2026-01-02T03:04:07Z"
    edge: az2-edge
    zone: az2
    status: dead
  - id: a-4
    type: zone.demoted
    time: "2026-01-02T03:04:07Z"
    zone: az2
  - id: a-5
    type: release.changed
    time: "2026-01-02T03:04:08Z"
    status: paused
    release: v2-beta
    generation: 3
    author: ann
    detail: "10%: until\e[2J\x9B noon"
