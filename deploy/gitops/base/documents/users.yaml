apiVersion: grayfed/v1
kind: Service
metadata: { name: user-service }
spec:
  baseline: { version: v1 }
  timeouts: { request: 3s, per_try: 1s }
---
apiVersion: grayfed/v1
kind: Release
metadata: { name: v2-beta }
spec:
  services:
    user-service: { version: v2-beta }
---
apiVersion: grayfed/v1
kind: Route
metadata: { name: users }
spec:
  host: api.example.com
  path: /api/v1/users/**
  upstream: user-service
  rate_limit: { rpm: 6000 }
