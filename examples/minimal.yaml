# Three members with all defaults: TLS from the operator's own CA, a 10Gi volume of the default StorageClass each, and
# spread over nodes and zones where possible.
apiVersion: sybline.io/v1alpha1
kind: SyblineCluster
metadata:
  name: orders
spec: {}
