apiVersion: batch/v1
kind: Job
metadata:
  name: grayfed-apply
spec:
  backoffLimit: 4
  activeDeadlineSeconds: 900
  # Only a conflict (5) or an outage (7) is worth another try. A change that was taken back (6)
  # would hurt the trial zone again.
  podFailurePolicy:
    rules:
      - action: FailJob
        onExitCodes: { containerName: apply, operator: NotIn, values: [5, 7] }
  template:
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: apply
          image: grayfed:VERSION
          # The image has no shell and no git. Its entry point is the program itself.
          args: [apply, -f, /documents, --prune, --zone, az1, --for, 2m]
          env:
            - { name: GRAYFED_EDGE, value: "https://edge-az1.example.com:9081" }
            - { name: GRAYFED_WORKSPACE, value: team-a }
            - { name: GRAYFED_TOKEN_FILE, value: /credentials/token }
            - { name: GRAYFED_CA_FILE, value: /credentials/ca.crt }
          volumeMounts:
            - { name: documents, mountPath: /documents, readOnly: true }
            - { name: credentials, mountPath: /credentials, readOnly: true }
          resources:
            requests: { cpu: 100m, memory: 64Mi }
            limits: { memory: 256Mi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
      volumes:
        - name: documents
          configMap: { name: grayfed-documents }
        - name: credentials
          secret: { secretName: grayfed-credentials, defaultMode: 288 } # 0440
