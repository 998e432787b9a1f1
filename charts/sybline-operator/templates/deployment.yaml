apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "operator.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  # A single replica stops before the next one starts. Of several replicas, one stays active while the others are replaced.
  {{- if gt (int .Values.replicas) 1 }}
  strategy:
    type: RollingUpdate
    rollingUpdate: {maxUnavailable: 1, maxSurge: 0}
  {{- else }}
  strategy: {type: Recreate}
  {{- end }}
  selector:
    matchLabels: {{- include "operator.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (include "operator.labels" . | fromYaml) (.Values.podLabels | default dict) | toYaml | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: {{ .Release.Name }}
      # A running reconcile finishes within its own timeouts. Then the Lease is released.
      terminationGracePeriodSeconds: 90
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true  # the user comes from the image, or from OpenShift
        seccompProfile: {type: RuntimeDefault}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      tolerations: {{- include "operator.tolerations" . | nindent 8 }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      {{- if and (gt (int .Values.replicas) 1) (not (hasKey (.Values.affinity | default dict) "podAntiAffinity")) }}
      affinity:
        {{- with .Values.affinity }}{{ toYaml . | nindent 8 }}{{ end }}
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "operator.selector" . | nindent 20 }}
      {{- else if .Values.affinity }}
      affinity: {{- toYaml .Values.affinity | nindent 8 }}
      {{- end }}
      containers:
        - name: operator
          image: {{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - run
            - --listen=:8080
            {{- if (.Values.scaler).enabled }}
            - --scaler=:9090
            {{- end }}
            - --log-level={{ .Values.logLevel }}
            {{- if gt (int .Values.replicas) 1 }}
            - --lease={{ .Release.Name }}
            {{- end }}
            {{- range .Values.watchNamespaces }}
            - --namespace={{ . }}
            {{- end }}
          env:
            - {name: SYBLINE_OPERATOR_BROKER_IMAGE, value: {{ .Values.brokerImage | quote }}}
            - name: POD_NAME
              valueFrom: {fieldRef: {apiVersion: v1, fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {apiVersion: v1, fieldPath: metadata.namespace}}
          ports:
            - {name: http, containerPort: 8080, protocol: TCP}
            {{- if (.Values.scaler).enabled }}
            - {name: grpc-scaler, containerPort: 9090, protocol: TCP}
            {{- end }}
          startupProbe:
            # Waits until the operator listens, and then until it is ready, 20 s at most. Otherwise the first probes over
            # HTTP would fail, and cause a Warning event.
            exec:
              command:
                - python3
                - -c
                - |
                  import time, urllib.error, urllib.request
                  ends_s = time.monotonic() + 20
                  while True:
                      try:
                          urllib.request.urlopen("http://127.0.0.1:8080/readyz", timeout=5)
                          break
                      except urllib.error.HTTPError:
                          if time.monotonic() > ends_s:
                              break
                      except OSError:
                          pass
                      time.sleep(0.2)
            periodSeconds: 2
            timeoutSeconds: 60
          livenessProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 20
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 5
            timeoutSeconds: 5
          {{- include "operator.fitResources" .Values.resources }}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
      volumes:
        # In memory, because private keys in it must not reach the node's disk.
        - {name: tmp, emptyDir: {medium: Memory, sizeLimit: 16Mi}}
{{- if gt (int .Values.replicas) 1 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Release.Name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "operator.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "operator.selector" . | nindent 6 }}
{{- end }}
