apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../base]
patches:
  - target: { kind: Job, name: grayfed-apply }
    patch: |
      - { op: add, path: /spec/template/spec/containers/0/args/-, value: --author=flux }
