outcome: routed
route: api-v1-users
service: user-service
release: v2-beta
path: /api/v1/users/42
upstream_path: /users/42
upstream_host: users.internal
subset: v2-beta
rung: canary-cross-zone
zone: az2
reason: in-release
endpoint:
  id: az2-v2-beta
  zone: az2
  address: 10.0.1.2:8080
  version: v2-beta
  rung: canary-cross-zone
  through: edge-2
steps:
  - rung: canary-local
    subset: v2-beta
    zone: az1
    share_percent: 0
    registered: 2
    usable: 0
    draining: 1
    unhealthy: 1
    full: 0
    demoted: false
    reason: 1 drains, 1 is unhealthy
  - rung: canary-cross-zone
    subset: v2-beta
    zone: az2
    share_percent: 66.6666
    registered: 2
    usable: 1
    draining: 0
    unhealthy: 0
    full: 1
    through: edge-2
    demoted: false
    reason: selected
  - rung: canary-cross-zone
    subset: v2-beta
    zone: az3
    share_percent: 33.3333
    registered: 1
    usable: 0
    draining: 0
    unhealthy: 0
    full: 0
    demoted: true
    reason: ""
  - rung: baseline-local
    subset: baseline
    zone: az1
    share_percent: 0
    registered: 1
    usable: 1
    draining: 0
    unhealthy: 0
    full: 0
    demoted: false
    reason: not reached
next:
  - id: az1-v1
    zone: az1
    address: 10.0.0.1:8080
    version: v1
    rung: baseline-local
  - id: odd
    zone: az1
    address: '[fd00::7]:80'
    rung: baseline-local
near_misses:
  - route: acme
    needs:
      - host shop.example.com (yours is api.example.com)
      - 'header x-tenant: acme'
  - route: website
