# Replicas elect a leader through a Lease in the release's namespace. A standby takes over about 20 s after a node fails.
replicas: 2
# The operator's own image.
image:
  repository: sybline-operator
  tag: ""              # empty: the version of the chart
  pullPolicy: IfNotPresent
# Default for spec.image. After a change, restarts wait for an approval or a maintenance window.
brokerImage: sybline:0.12.0
# Namespaces to watch, such as [shop, staging]. Each gets a Role. If empty, the operator watches all namespaces and has a
# ClusterRole, so it may read and change every Secret whose name it knows. Set this if you share the Kubernetes cluster.
watchNamespaces: []
logLevel: info
# The CRD is kept when the release is deleted, because deleting it deletes every cluster.
crd:
  install: true
  preventDowngrade: true  # with the CRDs, install an admission policy that rejects earlier minor releases
resources:
  requests: {cpu: 50m, memory: 128Mi}
  limits: {memory: 512Mi}
imagePullSecrets: []   # such as [{name: registry}]
commonLabels: {}       # on every object of this chart; for those of a cluster, see its spec.commonMetadata
podLabels: {}
podAnnotations: {}
nodeSelector: {}
tolerations: []        # a lost node is tolerated for 30 s, unless an entry here has the same key
affinity: {}           # without a podAntiAffinity here, several replicas run on different nodes if possible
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
  docs: ""             # URL of the folder that contains docs/; prefix of the alerts' runbook_url
rabbitmqMetrics:       # recording rules with the names of RabbitMQ's metrics, in files/rabbitmq-metrics.yaml
  enabled: false
  labels: {}
dashboards:            # one ConfigMap each; Grafana's sidecar selects them by label and must watch this namespace
  enabled: false
  labels: {grafana_dashboard: "1"}
scaler:                # KEDA's external scaler, on port 9090 of the Service RELEASE-scaler
  enabled: true
networkPolicy:
  enabled: true
  metrics: []          # NetworkPolicy peers that may scrape the operator; empty allows all
  scaler:              # those that may call the scaler, which reveals backlogs without a login; empty allows all
    - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: keda}}
