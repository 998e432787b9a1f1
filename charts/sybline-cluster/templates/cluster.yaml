apiVersion: sybline.io/v1alpha1
kind: SyblineCluster
metadata:
  name: {{ include "cluster.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  {{- $own := dict "app.kubernetes.io/instance" .Release.Name "app.kubernetes.io/managed-by" .Release.Service }}
  labels: {{- merge $own (.Values.labels | default dict) | toYaml | nindent 4 }}
  {{- with .Values.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
{{- include "cluster.fitResources" (.Values.spec).resources }}
spec: {{- toYaml .Values.spec | nindent 2 }}
