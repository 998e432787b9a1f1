apiVersion: sybline.io/v1alpha1
kind: SyblineCluster
metadata:
  labels:
    app.kubernetes.io/instance: release
    app.kubernetes.io/managed-by: Helm
  name: release
  namespace: sybline-system
spec:
  replicas: 3
  resources:
    requests:
      cpu: 250m
      memory: 256Mi
  storage:
    size: 10Gi
