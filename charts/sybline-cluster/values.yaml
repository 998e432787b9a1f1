# The name of the SyblineCluster, its pods and its Services. If empty, the release's name. Set it if a parent chart
# contains both this chart and sybline-operator, because otherwise both have the release's name.
name: ""
labels: {}
annotations: {}        # such as sybline.io/approve-restart
# The spec, as `kubectl explain syb.spec` describes it. Other fields get the defaults of the CRD. Helm
# rejects misspelt keys, because the schema of these values is generated from the CRD.
spec:
  replicas: 3
  storage:
    size: 10Gi
  resources:           # These defaults yield to your limits, and to a LimitRange. Set one to null to remove it.
    requests: {cpu: 250m, memory: 256Mi}
