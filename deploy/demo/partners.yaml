# For the demo: bin/grayfed apply -f deploy/demo/partners.yaml
# The key is "demo". grayfed api-key makes one that nobody can guess.
apiVersion: grayfed/v1
kind: Authenticator
metadata: { name: partners }
spec:
  api_keys:
    keys:
      - { name: demo, hash: "sha256:2a97516c354b68848cdbd8f54a226a0a55b21ed138e207ad6c5cbb9c00aa5aea" }
---
apiVersion: grayfed/v1
kind: Route
metadata: { name: partners }
spec:
  path: /partners/**
  upstream: user-service
  rewrite: { replace_prefix: { from: /partners, to: /api/v1/users } }
  auth: partners
  rate_limit: { rpm: 1, burst: 3, key: api_key }
