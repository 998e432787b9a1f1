# Scales the shop's workers by their backlog. It needs KEDA in the namespace `keda`. See docs/autoscaling.md.
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: shop-worker
spec:
  scaleTargetRef: {name: shop-worker}
  minReplicaCount: 2   # Never 0, because the workers also send the periodic tasks.
  maxReplicaCount: 6
  triggers:
    - type: external
      metadata:
        scalerAddress: sybline-operator-scaler.sybline-system.svc:9090
        queue: shop
        target: "100"  # tasks per worker
    - type: external
      metadata:
        scalerAddress: sybline-operator-scaler.sybline-system.svc:9090
        queue: payments
        target: "100"
