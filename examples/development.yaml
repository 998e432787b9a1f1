# One member without TLS, for a laptop or a test. Each restart causes downtime, and the messages are lost with the disk.
# Deleting it leaves two Secrets behind.
apiVersion: sybline.io/v1alpha1
kind: SyblineCluster
metadata:
  name: orders-dev
spec:
  replicas: 1
  tls:
    mode: Disabled           # cannot be enabled later
  networkPolicy:
    enabled: false           # every pod may reach every port
  storage:
    size: 1Gi
    retention:
      onDelete: Delete       # its messages are not worth keeping
  resources:
    requests: {cpu: 20m, memory: 96Mi}
