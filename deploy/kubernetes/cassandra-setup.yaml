# The address of your keyspace, and a pod in which you create the keyspace and the first API key.
# docs/production.md has the commands. Apply this file before cassandra.yaml.
apiVersion: v1
kind: ConfigMap
metadata:
  name: ebbmark
data:
  EBBMARK_STORE: cassandra://cassandra.cassandra.svc/ebbmark?dc=datacenter1&replication=3
---
apiVersion: v1
kind: Pod
metadata:
  name: ebbmark-setup
spec:
  restartPolicy: Never
  enableServiceLinks: false
  automountServiceAccountToken: false
  terminationGracePeriodSeconds: 1
  securityContext:
    runAsNonRoot: true
    runAsUser: 1000
    seccompProfile:
      type: RuntimeDefault
  containers:
    - name: setup
      image: registry.example.org/ebbmark:0.1.0
      command: [sleep, "3600"]
      envFrom:
        - configMapRef:
            name: ebbmark
        # EBBMARK_CASSANDRA_USER and EBBMARK_CASSANDRA_PASSWORD, if your cluster asks for a login.
        - secretRef:
            name: ebbmark-cassandra
            optional: true
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities:
          drop: [ALL]
