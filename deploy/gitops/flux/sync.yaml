# Add this to the folder from which Flux manages the cluster.
apiVersion: source.toolkit.fluxcd.io/v1
kind: GitRepository
metadata:
  name: grayfed-team-a
  namespace: flux-system
spec:
  url: https://git.example.com/team-a/gateway.git
  ref: { branch: main }
  interval: 1m
---
apiVersion: kustomize.toolkit.fluxcd.io/v1
kind: Kustomization
metadata:
  name: grayfed-team-a
  namespace: flux-system
spec:
  sourceRef: { kind: GitRepository, name: grayfed-team-a }
  path: ./flux
  targetNamespace: team-a
  interval: 10m
  prune: true # removes the previous ConfigMap
  force: true # a Job cannot be changed, so Flux deletes it and creates it again
  wait: true # the Kustomization is ready only if the Job has succeeded
  timeout: 16m
