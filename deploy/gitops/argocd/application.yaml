# Create this once in the cluster of Argo CD.
apiVersion: argoproj.io/v1alpha1
kind: Application
metadata:
  name: grayfed-team-a
  namespace: argocd
spec:
  project: default
  source:
    repoURL: https://git.example.com/team-a/gateway.git
    targetRevision: main
    path: argocd
  destination:
    name: in-cluster
    namespace: team-a
  syncPolicy:
    automated:
      prune: true # removes the previous ConfigMap
    retry:
      limit: 0 # the Job itself retries what is worth it
    syncOptions:
      # Otherwise the ConfigMap is copied into an annotation, which holds only 256 KiB.
      - ServerSideApply=true
