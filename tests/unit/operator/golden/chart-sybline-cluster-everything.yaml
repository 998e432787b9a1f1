apiVersion: sybline.io/v1alpha1
kind: SyblineCluster
metadata:
  annotations:
    sybline.io/approve-restart: 0123456789abcdef
  labels:
    app.kubernetes.io/instance: release
    app.kubernetes.io/managed-by: Helm
    team: shop
  name: orders
  namespace: sybline-system
spec:
  replicas: 5
  resources:
    requests:
      cpu: 250m
      memory: 256Mi
  storage:
    size: 10Gi
  tls:
    mode: Disabled
