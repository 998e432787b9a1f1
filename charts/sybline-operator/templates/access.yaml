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
---
# For `kubectl sybline`, except its backup commands. A RoleBinding makes its subject an administrator of the brokers
# in that namespace.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: sybline-plugin
  labels:
    {{- include "operator.labels" . | nindent 4 }}
rules:
  - apiGroups: [sybline.io]
    resources: [syblineclusters]
    verbs: [get]
  - apiGroups: [""]
    resources: [pods]
    verbs: [get, list]
  - apiGroups: [""]
    resources: [pods/exec, pods/portforward]
    verbs: [get, create]  # kubectl connects with GET for WebSockets, and with POST for SPDY
  # console
  - apiGroups: [apps]
    resources: [deployments]
    verbs: [get]
  - apiGroups: [""]
    resources: [services]
    verbs: [get, list]
  # report
  - apiGroups: [""]
    resources: [configmaps, pods/log]
    verbs: [get]
  - apiGroups: [""]
    resources: [events, persistentvolumeclaims]
    verbs: [list]
  - apiGroups: [apps]
    resources: [statefulsets]
    verbs: [list]
  - apiGroups: [batch]
    resources: [cronjobs, jobs]
    verbs: [list]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [list]
  - apiGroups: [sybline.io]
    resources: [syblinequeues, syblineusers, syblinevhosts, syblineexchanges, syblinebindings, syblinepolicies, syblinebackups]
    verbs: [list]
---
# For `kubectl sybline NAME backup`. Whoever may create pods can read every Secret of the namespace.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: sybline-plugin-backups
  labels:
    {{- include "operator.labels" . | nindent 4 }}
rules:
  - apiGroups: [sybline.io]
    resources: [syblineclusters]
    verbs: [get]
  - apiGroups: [""]
    resources: [pods]
    verbs: [get, create, delete]
  - apiGroups: [""]
    resources: [pods/exec]
    verbs: [get, create]
  - apiGroups: [""]
    resources: [limitranges]
    verbs: [list]
{{- end }}
