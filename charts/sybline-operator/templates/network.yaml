apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-metrics
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "operator.labels" . | nindent 4 }}
spec:
  selector: {{- include "operator.selector" . | nindent 4 }}
  ports:
    - {name: http, port: 8080, targetPort: http, protocol: TCP}
{{- if (.Values.scaler).enabled }}
---
# Every replica serves the scaler, also the standby.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-scaler
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "operator.labels" . | nindent 4 }}
spec:
  selector: {{- include "operator.selector" . | nindent 4 }}
  ports:
    - {name: grpc-scaler, port: 9090, targetPort: grpc-scaler, protocol: TCP, appProtocol: grpc}
{{- end }}
{{- if .Values.networkPolicy.enabled }}
---
# Only Prometheus and KEDA need to reach the operator. NetworkPolicies do not apply to the kubelet's probes.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ .Release.Name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "operator.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "operator.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports:
        - {protocol: TCP, port: 8080}
      {{- with .Values.networkPolicy.metrics }}
      from: {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- if (.Values.scaler).enabled }}
    - ports:
        - {protocol: TCP, port: 9090}
      {{- with .Values.networkPolicy.scaler }}
      from: {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- end }}
{{- end }}
