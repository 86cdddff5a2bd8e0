apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../base]
patches:
  - target: { kind: Job, name: grayfed-apply }
    patch: |
      - op: add
        path: /metadata/annotations
        value:
          argocd.argoproj.io/hook: Sync
          argocd.argoproj.io/hook-delete-policy: BeforeHookCreation
          argocd.argoproj.io/sync-wave: "1" # after the ConfigMap
      - { op: add, path: /spec/template/spec/containers/0/args/-, value: --author=argocd }
