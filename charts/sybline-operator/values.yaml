# With more than one replica, one acts and the others stand by. A Lease in the release's namespace says which one acts.
replicas: 1
# The operator's own image.
image:
  repository: sybline-operator
  tag: ""              # empty: the version of the chart
  pullPolicy: IfNotPresent
# The broker's image for clusters whose spec has none. After a change, members are restarted only with an approval or in a window.
brokerImage: sybline:0.3.0
# Namespaces to watch, such as [shop, staging]. Each gets a Role. If empty, the operator watches all namespaces and has a
# ClusterRole, so it may read and change every Secret whose name it knows. Set this if you share the Kubernetes cluster.
watchNamespaces: []
logLevel: info
# The resource definition stays when the release is deleted, because deleting it deletes every cluster.
crd:
  install: true
resources:
  requests: {cpu: 50m, memory: 128Mi}
  limits: {memory: 512Mi}
imagePullSecrets: []   # such as [{name: registry}]
podLabels: {}
podAnnotations: {}
nodeSelector: {}
tolerations: []
affinity: {}           # by default, several replicas run on different nodes if possible
priorityClassName: ""
serviceAccount:
  annotations: {}
# For the operator's own metrics. For the metrics of members, see spec.monitoring of a cluster. Both need the Prometheus operator.
podMonitor:
  enabled: false
  labels: {}
  interval: 30s
prometheusRule:        # alerts about the operator and all clusters, in files/alerts.yaml; they need the operator's metrics
  enabled: false
  labels: {}
  docs: ""             # address of a folder that has docs/; the alerts' runbook_url begins with it
dashboards:            # for Grafana, a ConfigMap each; its sidecar finds them by their labels and has to search this namespace
  enabled: false
  labels: {grafana_dashboard: "1"}
networkPolicy:
  enabled: true
  metrics: []          # peers that may read the metrics, with the fields of a NetworkPolicy; if empty, all peers may
