# A worker of your own: set the image and the command, then run kubectl apply -f worker.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: mail-worker
spec:
  replicas: 2
  selector:
    matchLabels:
      app: mail-worker
  template:
    metadata:
      labels:
        app: mail-worker
    spec:
      # On SIGTERM, the worker finishes its running tasks. Keep this five seconds above the timeoutMs of its drain().
      terminationGracePeriodSeconds: 120
      containers:
        - name: worker
          image: registry.example.org/mail-worker:1.0.0
          command: [node, worker.js]
          env:
            # With cassandra.yaml: http://ebbmark-cluster:8080
            - name: EBBMARK_URL
              value: http://ebbmark:8080
            - name: EBBMARK_KEY
              valueFrom:
                secretKeyRef:
                  name: ebbmark-mailer
                  key: key
