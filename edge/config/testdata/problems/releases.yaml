apiVersion: grayfed/v1
kind: Release
metadata: { name: v2 }
spec:
  services:
    declared-without-baseline: { version: v2 }
    undeclared: { version: v2 }
    everything: {}
    nothing:
    bad name: { version: "v 2", tags: { "a b": x, ok: [] } }
  fallback: maybe
---
apiVersion: grayfed/v1
kind: Release
metadata: { name: empty }
spec: { services: {}, paused: perhaps }
---
apiVersion: grayfed/v1
kind: Release
metadata: { name: none }
spec: { fallback: strict }
---
apiVersion: grayfed/v1
kind: Service
metadata: { name: declared-without-baseline }
spec: { balance: random, limits: { max_requests_per_endpoint: 0 }, zone_capacity: { az1: none, "az 2": 1 } }
---
apiVersion: grayfed/v1
kind: Release
metadata: { name: baseline }
spec: { services: { users: { version: v9 } } , fallback: strict }
