# Scales the Deployment `worker` by the backlog of the SyblineQueue `orders` in the same namespace. It needs KEDA in the
# namespace `keda`, and no credentials. The scheduler uses your Secret `worker`. See docs/autoscaling.md.
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: worker
spec:
  scaleTargetRef: {name: worker}
  minReplicaCount: 0
  maxReplicaCount: 20
  pollingInterval: 10      # seconds until the first message starts a worker, at most
  cooldownPeriod: 300      # seconds without a backlog until the last worker stops
  triggers:
    - type: external
      metadata:
        scalerAddress: sybline-operator-scaler.sybline-system.svc:9090
        queue: orders
        target: "10"       # messages per replica
---
# Only for Celery's periodic tasks. At zero workers nobody else would send them, so this Deployment is not scaled.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: scheduler
spec:
  selector:
    matchLabels: {app: scheduler}
  template:
    metadata:
      labels: {app: scheduler}
    spec:
      containers:
        - name: beat
          image: registry.example/worker:1   # with the image and the environment of your workers
          command: [celery, --app=tasks, beat]
          envFrom: [{secretRef: {name: worker}}]
