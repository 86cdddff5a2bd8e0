- id: users
  path: /users
  upstream: users
  transcode: true
  compression: true
  mirror: other
- apiVersion: grayfed/v1
  kind: Release
  metadata: { name: v2 }
  spec:
    services: { users: { version: v2 } }
    schedule: { percent: 5 }
- apiVersion: grayfed/v1
  kind: Service
  metadata: { name: users }
  spec: { baseline: { version: v1 }, slow_start: 10s }
