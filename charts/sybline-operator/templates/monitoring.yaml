{{- if .Values.podMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ .Release.Name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- merge (include "operator.labels" . | fromYaml) (.Values.podMonitor.labels | default dict) | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "operator.selector" . | nindent 6 }}
  podMetricsEndpoints:
    # The label namespace of a metric is the cluster's namespace, not the operator's.
    - {port: http, path: /metrics, interval: {{ .Values.podMonitor.interval }}, honorLabels: true}
{{- end }}
{{- if .Values.prometheusRule.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ .Release.Name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- merge (include "operator.labels" . | fromYaml) (.Values.prometheusRule.labels | default dict) | toYaml | nindent 4 }}
spec:
  {{- $docs := .Values.prometheusRule.docs | default "" | trimSuffix "/" }}
  {{- $links := ternary (printf "runbook_url: %s/docs/" $docs) "runbook_url: docs/" (ne $docs "") }}
  {{- /* The file also serves clusters without an operator. Here there must be one, even if it has never started. */}}
  {{- $seen := "max by (namespace, job) (last_over_time(sybline_operator_acts[1d]))" }}
  {{- $expected := printf "absent(sybline_operator_acts == 1)\n          or %s" $seen }}
  {{- .Files.Get "files/alerts.yaml" | replace $seen $expected | replace "runbook_url: docs/" $links | nindent 2 }}
{{- end }}
{{- if (.Values.rabbitmqMetrics).enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ .Release.Name }}-rabbitmq-metrics
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- merge (include "operator.labels" . | fromYaml) (.Values.rabbitmqMetrics.labels | default dict) | toYaml | nindent 4 }}
spec:
  {{- .Files.Get "files/rabbitmq-metrics.yaml" | nindent 2 }}
{{- end }}
{{- if .Values.dashboards.enabled }}
{{- range $path, $_ := .Files.Glob "files/dashboards/*.json" }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $.Release.Name }}-dashboard-{{ base $path | trimPrefix "sybline-" | trimSuffix ".json" }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- merge (include "operator.labels" $ | fromYaml) ($.Values.dashboards.labels | default dict) | toYaml | nindent 4 }}
data:
  {{ base $path }}: |
    {{- $.Files.Get $path | nindent 4 }}
{{- end }}
{{- end }}
