# The server, with a SQLite file on a volume: kubectl apply -f server.yaml
#
# A SQLite file belongs to one server, so never raise `replicas`. A StatefulSet stops the old pod before it starts the
# next one. For several servers, take cassandra.yaml.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: ebbmark
spec:
  replicas: 1
  serviceName: ebbmark
  selector:
    matchLabels:
      app: ebbmark
  template:
    metadata:
      labels:
        app: ebbmark
    spec:
      # Otherwise Kubernetes sets EBBMARK_PORT and others, which the server takes for misspelt settings.
      enableServiceLinks: false
      # The server ends open requests within seconds. After this time, Kubernetes kills it.
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        fsGroup: 1000
        seccompProfile:
          type: RuntimeDefault
      initContainers:
        # Creates the first API key, /data/admin.key. Without a key, the server refuses to listen on the pod's address.
        - name: first-key
          image: &image registry.example.org/ebbmark:0.1.0
          command: [sh, -euc]
          args:
            - |
              [ -s /data/admin.key ] && exit
              umask 077
              ebbmark keys create admin --role admin --role produce --role consume --store "$EBBMARK_STORE" > /data/admin.key.new
              mv /data/admin.key.new /data/admin.key
          securityContext: &rights
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts: &mounts
            - name: data
              mountPath: /data
      containers:
        - name: ebbmark
          image: *image
          env:
            - name: EBBMARK_LISTEN
              value: 0.0.0.0:8080
            - name: NODE_OPTIONS
              value: --max-old-space-size=1024
          ports:
            - name: http
              containerPort: 8080
          # Ready: it can reach its store and takes tasks.
          readinessProbe:
            httpGet:
              path: /readyz
              port: http
            periodSeconds: 5
            timeoutSeconds: 5
          # Alive: it answers at all. A full or slow disk is no reason to restart it.
          livenessProbe:
            httpGet:
              path: /healthz
              port: http
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # After a crash, a large file can take a while to open.
          startupProbe:
            httpGet:
              path: /healthz
              port: http
            periodSeconds: 2
            failureThreshold: 150
          # Twice the heap: requests in progress may take half as much again, outside of it.
          resources:
            requests:
              cpu: 250m
              memory: 2Gi
            limits:
              memory: 2Gi
          securityContext: *rights
          volumeMounts: *mounts
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOncePod]
        resources:
          requests:
            storage: 10Gi
---
apiVersion: v1
kind: Service
metadata:
  name: ebbmark
spec:
  selector:
    app: ebbmark
  ports:
    - name: http
      port: 8080
      targetPort: http
