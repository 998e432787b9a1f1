{{- /* With watchNamespaces and without the CRDs, a release needs no rights outside its namespaces, and goes without. */}}
{{- if or .Values.crd.install (not .Values.watchNamespaces) }}
{{- $name := printf "%s-crds-%s" .Release.Name .Release.Namespace }}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}
  labels: {{- include "operator.labels" . | nindent 4 }}
rules:
  - apiGroups: [apiextensions.k8s.io]
    resources: [customresourcedefinitions]
    resourceNames:
      {{- range list "queues" "users" "vhosts" "exchanges" "bindings" "policies" }}
      - sybline{{ . }}.sybline.io
      {{- end }}
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $name }}
  labels: {{- include "operator.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ .Release.Name }}, namespace: {{ .Release.Namespace | quote }}}
{{- end }}
