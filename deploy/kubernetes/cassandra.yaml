# Three servers on a Cassandra cluster of yours. Apply cassandra-setup.yaml first: see docs/production.md.
#
# The servers keep nothing on disk. They find each other through the keyspace, and call each other at their pods' addresses.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: ebbmark-cluster
spec:
  replicas: 3
  # An upgrade starts a new pod, waits until it is ready, and only then stops an old one.
  strategy:
    rollingUpdate:
      maxSurge: 1
      maxUnavailable: 0
  minReadySeconds: 10
  selector:
    matchLabels: &labels
      app: ebbmark-cluster
  template:
    metadata:
      labels: *labels
    spec:
      # Otherwise Kubernetes sets EBBMARK_PORT and others, which the server takes for misspelt settings.
      enableServiceLinks: false
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 30
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: *labels
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: ebbmark
          image: registry.example.org/ebbmark:0.1.0
          envFrom:
            - configMapRef:
                name: ebbmark
            - secretRef:
                name: ebbmark-cassandra
                optional: true
          env:
            - name: EBBMARK_LISTEN
              value: 0.0.0.0:8080
            - name: EBBMARK_MIGRATE
              value: "off"
            - name: NODE_OPTIONS
              value: --max-old-space-size=2048
          ports:
            - name: http
              containerPort: 8080
          # Ready: it reaches Cassandra and the other servers.
          readinessProbe:
            httpGet:
              path: /readyz
              port: http
            periodSeconds: 5
            timeoutSeconds: 5
          # Alive: it answers at all. An outage of Cassandra is no reason to restart it.
          livenessProbe:
            httpGet:
              path: /healthz
              port: http
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # A server waits up to 15 seconds for Cassandra before it listens.
          startupProbe:
            httpGet:
              path: /healthz
              port: http
            periodSeconds: 2
            failureThreshold: 60
          # The Service needs a moment to stop sending calls to a pod that ends.
          lifecycle:
            preStop:
              exec:
                command: [sleep, "5"]
          # Twice the heap: requests in progress may take half as much again, outside of it.
          # No limit on CPU: a server that is throttled for six seconds loses its shards.
          resources:
            requests:
              cpu: "1"
              memory: 4Gi
            limits:
              memory: 4Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: ebbmark-cluster
spec:
  maxUnavailable: 1
  # No pod is ready while Cassandra is away. That must not block the drain of a node.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app: ebbmark-cluster
---
apiVersion: v1
kind: Service
metadata:
  name: ebbmark-cluster
spec:
  selector:
    app: ebbmark-cluster
  ports:
    - name: http
      port: 8080
      targetPort: http
