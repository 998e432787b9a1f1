{{- define "operator.labels" -}}
app.kubernetes.io/name: sybline-operator
app.kubernetes.io/instance: {{ .Release.Name }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- range $key, $value := omit (.Values.commonLabels | default dict) "app.kubernetes.io/name" "app.kubernetes.io/instance" "app.kubernetes.io/version" "app.kubernetes.io/managed-by" }}
{{ $key }}: {{ $value | quote }}
{{- end }}
{{- end }}

{{- define "operator.selector" -}}
app.kubernetes.io/name: sybline-operator
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{/* The value is absent after an upgrade with --reuse-values. Kubernetes has admission policies from 1.30 on. */}}
{{- define "operator.preventsDowngrade" -}}
{{- if and .Values.crd.install (dig "preventDowngrade" true .Values.crd) (semverCompare ">=1.30.0-0" .Capabilities.KubeVersion.Version) }}true{{ end }}
{{- end }}

{{/* Without the labels of the release, so that install.yaml can take over what Helm has kept. */}}
{{- define "operator.downgradeMetadata" -}}
name: sybline-no-downgrade
labels: {{- merge (dict "app.kubernetes.io/name" "sybline-crds") (.Values.commonLabels | default dict) | toYaml | nindent 2 }}
annotations:
  helm.sh/resource-policy: keep
  argocd.argoproj.io/sync-options: Prune=false
  kustomize.toolkit.fluxcd.io/prune: disabled
{{- end }}

{{/* Kubernetes would wait five minutes before it replaces a pod on a lost node. The user's own entries win. */}}
{{- define "operator.tolerations" -}}
{{- $all := .Values.tolerations | default list }}
{{- $keys := list }}
{{- range $all }}{{ $keys = append $keys (.key | default "") }}{{ end }}
{{- range list "node.kubernetes.io/not-ready" "node.kubernetes.io/unreachable" }}
{{- if not (has . $keys) }}
{{- $all = append $all (dict "key" . "operator" "Exists" "effect" "NoExecute" "tolerationSeconds" 30) }}
{{- end }}
{{- end }}
{{- toYaml $all }}
{{- end }}

{{/* The operator's RBAC rules in a watched namespace. tests/e2e/rights.py compares them with the calls it makes. */}}
{{- define "operator.rules" -}}
- apiGroups: [sybline.io]
  resources: [syblineclusters]
  verbs: [get, list, watch]
- apiGroups: [sybline.io]
  resources: [syblinequeues, syblineusers, syblinevhosts, syblineexchanges, syblinebindings, syblinepolicies]
  verbs: [list, watch]
- apiGroups: [sybline.io]
  resources: [syblinequeues]
  verbs: [get]
- apiGroups: [sybline.io]
  resources: [syblineclusters/status, syblinequeues/status, syblineusers/status]
  verbs: [patch]
- apiGroups: [sybline.io]
  resources: [syblinevhosts/status, syblineexchanges/status, syblinebindings/status, syblinepolicies/status]
  verbs: [patch]
- apiGroups: [sybline.io]
  resources: [syblinebackups]
  verbs: [list, watch]
- apiGroups: [sybline.io]
  resources: [syblinebackups/status]
  verbs: [patch]
- apiGroups: [batch]
  resources: [jobs]
  verbs: [get, list, watch, create, delete]
- apiGroups: [batch]
  resources: [cronjobs]
  verbs: [get, create, patch, delete]
- apiGroups: [apps]
  resources: [statefulsets]
  verbs: [get, list, watch, create, update, patch, delete]
- apiGroups: [apps]
  resources: [controllerrevisions]
  verbs: [list]
- apiGroups: [""]
  resources: [pods]
  verbs: [list, watch, patch, delete]
- apiGroups: [""]
  resources: [pods/eviction]
  verbs: [create]
- apiGroups: [""]
  resources: [persistentvolumeclaims]
  verbs: [list, watch, create, patch, delete]
- apiGroups: [""]
  resources: [configmaps]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [""]
  resources: [services]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [""]
  resources: [secrets]
  verbs: [get, create, patch]
- apiGroups: [""]
  resources: [serviceaccounts]
  verbs: [get, create, patch]
- apiGroups: [""]
  resources: [events]
  verbs: [get, list, create, patch]
- apiGroups: [""]
  resources: [limitranges]
  verbs: [list]
- apiGroups: [""]
  resources: [namespaces]
  verbs: [get]
- apiGroups: [policy]
  resources: [poddisruptionbudgets]
  verbs: [get, create, patch, delete]
- apiGroups: [apps]
  resources: [deployments]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [networking.k8s.io]
  resources: [networkpolicies, ingresses]
  verbs: [get, create, patch, delete]
- apiGroups: [monitoring.coreos.com]
  resources: [podmonitors]
  verbs: [get, create, patch, delete]
- apiGroups: [cert-manager.io]
  resources: [certificates]
  verbs: [get, create, patch, delete]
{{- end }}

{{/* The RBAC rules for the leader election Lease. */}}
{{- define "operator.leaseRules" -}}
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [create]
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  resourceNames: [{{ .Release.Name }}]
  verbs: [get, update]
{{- end }}

{{/* A quantity such as 250m or 1Gi, as a number. */}}
{{- define "operator.amount" -}}
{{- $unit := regexFind "[a-zA-Z]*$" (toString .) }}
{{- $factors := dict "m" 0.001 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 }}
{{- mulf (trimSuffix $unit (toString .)) (get $factors $unit | default 1) }}
{{- end }}

{{/* Helm merges the defaults of values.yaml into the resources. Where a request then exceeds its limit, the default yields. */}}
{{- define "operator.fitResources" -}}
{{- $resources := . | default dict }}
{{- range $name, $default := dict "cpu" "50m" "memory" "128Mi" }}
{{- $request := get ($resources.requests | default dict) $name }}
{{- $limit := get ($resources.limits | default dict) $name }}
{{- if and $request $limit (gt (include "operator.amount" $request | float64) (include "operator.amount" $limit | float64)) }}
{{- if eq (toString $request) $default }}{{ $_ := set $resources.requests $name $limit }}
{{- else if eq (toString $limit) "512Mi" }}{{ $_ := set $resources.limits $name $request }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
