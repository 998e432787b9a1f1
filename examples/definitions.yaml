# A cluster with declared queues, roles, users and settings. No member starts until this Secret exists:
#   kubectl create secret generic orders-passwords --from-literal=shop=…
# A change of the ConfigMap is applied by a rolling restart. `sybline definitions apply` needs no restart.
apiVersion: v1
kind: ConfigMap
metadata:
  name: orders-definitions
data:
  definitions.yaml: |
    queues:
      orders: {deliveries: 5, dead_letters: true}
    roles:
      workers: {GetMessages: {allow: ["orders*"]}, BatchAck: {allow: ["orders*"]}}
    users:
      shop: {roles: [PRODUCER, workers], password_file: shop}    # the key of the Secret
    settings: {queues.lease_s: 60}
---
apiVersion: sybline.io/v1alpha1
kind: SyblineCluster
metadata:
  name: orders
spec:
  definitions:
    configMapName: orders-definitions
    secretName: orders-passwords
