{{- if .Values.crd.install }}
# Users who may view or edit a namespace may also view or edit its Sybline resources.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: syblineclusters-view
  labels:
    {{- include "operator.labels" . | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-view: "true"
rules:
  - apiGroups: [sybline.io]
    resources: [syblineclusters, syblineclusters/status, syblineclusters/scale]
    verbs: [get, list, watch]
  - apiGroups: [sybline.io]
    resources: [syblinequeues, syblinequeues/status, syblineusers, syblineusers/status, syblinebackups, syblinebackups/status]
    verbs: [get, list, watch]
  - apiGroups: [sybline.io]
    resources: [syblinevhosts, syblineexchanges, syblinebindings, syblinepolicies]
    verbs: [get, list, watch]
  - apiGroups: [sybline.io]
    resources: [syblinevhosts/status, syblineexchanges/status, syblinebindings/status, syblinepolicies/status]
    verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: syblineclusters-edit
  labels:
    {{- include "operator.labels" . | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
rules:
  - apiGroups: [sybline.io]
    resources: [syblineclusters, syblineclusters/scale, syblinequeues, syblineusers, syblinebackups]
    verbs: [create, update, patch, delete, deletecollection]
  - apiGroups: [sybline.io]
    resources: [syblinevhosts, syblineexchanges, syblinebindings, syblinepolicies]
    verbs: [create, update, patch, delete, deletecollection]
{{- end }}
