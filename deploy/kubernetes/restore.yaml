# A pod with the volume of server.yaml, in which you restore a backup. docs/backup.md has the commands.
# It starts only while the server is stopped, because the volume belongs to one pod at a time.
apiVersion: v1
kind: Pod
metadata:
  name: ebbmark-restore
spec:
  restartPolicy: Never
  enableServiceLinks: false
  automountServiceAccountToken: false
  terminationGracePeriodSeconds: 1
  securityContext:
    runAsNonRoot: true
    runAsUser: 1000
    fsGroup: 1000
    seccompProfile:
      type: RuntimeDefault
  containers:
    - name: restore
      image: registry.example.org/ebbmark:0.1.0
      command: [sleep, infinity]
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities:
          drop: [ALL]
      volumeMounts:
        - name: data
          mountPath: /data
  volumes:
    - name: data
      persistentVolumeClaim:
        claimName: data-ebbmark-0
