# The documents as a ConfigMap, and a Job that applies them. ../argocd and ../flux build on it.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [job.yaml]
images:
  - { name: grayfed, newName: grayfed, newTag: VERSION } # where you have pushed the image
configMapGenerator:
  # The name gets a hash of the content, so the Job changes whenever a document changes.
  - name: grayfed-documents
    files: # every file: --prune removes the documents of a file that is not listed
      - documents/users.yaml
