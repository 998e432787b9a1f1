apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  labels:
    app.kubernetes.io/instance: release
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: sybline-operator
    app.kubernetes.io/version: 0.12.0
  name: release
rules:
- apiGroups:
  - sybline.io
  resources:
  - syblineclusters
  verbs:
  - get
  - list
  - watch
- apiGroups:
  - sybline.io
  resources:
  - syblinequeues
  - syblineusers
  - syblinevhosts
  - syblineexchanges
  - syblinebindings
  - syblinepolicies
  verbs:
  - list
  - watch
- apiGroups:
  - sybline.io
  resources:
  - syblinequeues
  verbs:
  - get
- apiGroups:
  - sybline.io
  resources:
  - syblineclusters/status
  - syblinequeues/status
  - syblineusers/status
  verbs:
  - patch
- apiGroups:
  - sybline.io
  resources:
  - syblinevhosts/status
  - syblineexchanges/status
  - syblinebindings/status
  - syblinepolicies/status
  verbs:
  - patch
- apiGroups:
  - sybline.io
  resources:
  - syblinebackups
  verbs:
  - list
  - watch
- apiGroups:
  - sybline.io
  resources:
  - syblinebackups/status
  verbs:
  - patch
- apiGroups:
  - batch
  resources:
  - jobs
  verbs:
  - get
  - list
  - watch
  - create
  - delete
- apiGroups:
  - batch
  resources:
  - cronjobs
  verbs:
  - get
  - create
  - patch
  - delete
- apiGroups:
  - apps
  resources:
  - statefulsets
  verbs:
  - get
  - list
  - watch
  - create
  - update
  - patch
  - delete
- apiGroups:
  - apps
  resources:
  - controllerrevisions
  verbs:
  - list
- apiGroups:
  - ''
  resources:
  - pods
  verbs:
  - list
  - watch
  - patch
  - delete
- apiGroups:
  - ''
  resources:
  - pods/eviction
  verbs:
  - create
- apiGroups:
  - ''
  resources:
  - persistentvolumeclaims
  verbs:
  - list
  - watch
  - create
  - patch
  - delete
- apiGroups:
  - ''
  resources:
  - configmaps
  verbs:
  - get
  - list
  - watch
  - create
  - patch
  - delete
- apiGroups:
  - ''
  resources:
  - services
  verbs:
  - get
  - list
  - watch
  - create
  - patch
  - delete
- apiGroups:
  - ''
  resources:
  - secrets
  verbs:
  - get
  - create
  - patch
- apiGroups:
  - ''
  resources:
  - serviceaccounts
  verbs:
  - get
  - create
  - patch
- apiGroups:
  - ''
  resources:
  - events
  verbs:
  - get
  - list
  - create
  - patch
- apiGroups:
  - ''
  resources:
  - limitranges
  verbs:
  - list
- apiGroups:
  - ''
  resources:
  - namespaces
  verbs:
  - get
- apiGroups:
  - policy
  resources:
  - poddisruptionbudgets
  verbs:
  - get
  - create
  - patch
  - delete
- apiGroups:
  - apps
  resources:
  - deployments
  verbs:
  - get
  - list
  - watch
  - create
  - patch
  - delete
- apiGroups:
  - networking.k8s.io
  resources:
  - networkpolicies
  - ingresses
  verbs:
  - get
  - create
  - patch
  - delete
- apiGroups:
  - monitoring.coreos.com
  resources:
  - podmonitors
  verbs:
  - get
  - create
  - patch
  - delete
- apiGroups:
  - cert-manager.io
  resources:
  - certificates
  verbs:
  - get
  - create
  - patch
  - delete
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  labels:
    app.kubernetes.io/instance: release
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: sybline-operator
    app.kubernetes.io/version: 0.12.0
  name: release-crds-sybline-system
rules:
- apiGroups:
  - apiextensions.k8s.io
  resourceNames:
  - syblinequeues.sybline.io
  - syblineusers.sybline.io
  - syblinevhosts.sybline.io
  - syblineexchanges.sybline.io
  - syblinebindings.sybline.io
  - syblinepolicies.sybline.io
  resources:
  - customresourcedefinitions
  verbs:
  - get
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  labels:
    app.kubernetes.io/instance: release
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: sybline-operator
    app.kubernetes.io/version: 0.12.0
  name: sybline-plugin
rules:
- apiGroups:
  - sybline.io
  resources:
  - syblineclusters
  verbs:
  - get
- apiGroups:
  - ''
  resources:
  - pods
  verbs:
  - get
  - list
- apiGroups:
  - ''
  resources:
  - pods/exec
  - pods/portforward
  verbs:
  - get
  - create
- apiGroups:
  - apps
  resources:
  - deployments
  verbs:
  - get
- apiGroups:
  - ''
  resources:
  - services
  verbs:
  - get
  - list
- apiGroups:
  - ''
  resources:
  - configmaps
  - pods/log
  verbs:
  - get
- apiGroups:
  - ''
  resources:
  - events
  - persistentvolumeclaims
  verbs:
  - list
- apiGroups:
  - apps
  resources:
  - statefulsets
  verbs:
  - list
- apiGroups:
  - batch
  resources:
  - cronjobs
  - jobs
  verbs:
  - list
- apiGroups:
  - policy
  resources:
  - poddisruptionbudgets
  verbs:
  - list
- apiGroups:
  - sybline.io
  resources:
  - syblinequeues
  - syblineusers
  - syblinevhosts
  - syblineexchanges
  - syblinebindings
  - syblinepolicies
  - syblinebackups
  verbs:
  - list
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  labels:
    app.kubernetes.io/instance: release
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: sybline-operator
    app.kubernetes.io/version: 0.12.0
  name: sybline-plugin-backups
rules:
- apiGroups:
  - sybline.io
  resources:
  - syblineclusters
  verbs:
  - get
- apiGroups:
  - ''
  resources:
  - pods
  verbs:
  - get
  - create
  - delete
- apiGroups:
  - ''
  resources:
  - pods/exec
  verbs:
  - get
  - create
- apiGroups:
  - ''
  resources:
  - limitranges
  verbs:
  - list
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  labels:
    app.kubernetes.io/instance: release
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: sybline-operator
    app.kubernetes.io/version: 0.12.0
    rbac.authorization.k8s.io/aggregate-to-edit: 'true'
  name: syblineclusters-edit
rules:
- apiGroups:
  - sybline.io
  resources:
  - syblineclusters
  - syblineclusters/scale
  - syblinequeues
  - syblineusers
  - syblinebackups
  verbs:
  - create
  - update
  - patch
  - delete
  - deletecollection
- apiGroups:
  - sybline.io
  resources:
  - syblinevhosts
  - syblineexchanges
  - syblinebindings
  - syblinepolicies
  verbs:
  - create
  - update
  - patch
  - delete
  - deletecollection
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  labels:
    app.kubernetes.io/instance: release
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: sybline-operator
    app.kubernetes.io/version: 0.12.0
    rbac.authorization.k8s.io/aggregate-to-view: 'true'
  name: syblineclusters-view
rules:
- apiGroups:
  - sybline.io
  resources:
  - syblineclusters
  - syblineclusters/status
  - syblineclusters/scale
  verbs:
  - get
  - list
  - watch
- apiGroups:
  - sybline.io
  resources:
  - syblinequeues
  - syblinequeues/status
  - syblineusers
  - syblineusers/status
  - syblinebackups
  - syblinebackups/status
  verbs:
  - get
  - list
  - watch
- apiGroups:
  - sybline.io
  resources:
  - syblinevhosts
  - syblineexchanges
  - syblinebindings
  - syblinepolicies
  verbs:
  - get
  - list
  - watch
- apiGroups:
  - sybline.io
  resources:
  - syblinevhosts/status
  - syblineexchanges/status
  - syblinebindings/status
  - syblinepolicies/status
  verbs:
  - get
  - list
  - watch
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  labels:
    app.kubernetes.io/instance: release
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: sybline-operator
    app.kubernetes.io/version: 0.12.0
  name: release
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: release
subjects:
- kind: ServiceAccount
  name: release
  namespace: sybline-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  labels:
    app.kubernetes.io/instance: release
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: sybline-operator
    app.kubernetes.io/version: 0.12.0
  name: release-crds-sybline-system
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: release-crds-sybline-system
subjects:
- kind: ServiceAccount
  name: release
  namespace: sybline-system
---
apiVersion: apps/v1
kind: Deployment
metadata:
  labels:
    app.kubernetes.io/instance: release
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: sybline-operator
    app.kubernetes.io/version: 0.12.0
  name: release
  namespace: sybline-system
spec:
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/instance: release
      app.kubernetes.io/name: sybline-operator
  strategy:
    rollingUpdate:
      maxSurge: 0
      maxUnavailable: 1
    type: RollingUpdate
  template:
    metadata:
      labels:
        app.kubernetes.io/instance: release
        app.kubernetes.io/managed-by: Helm
        app.kubernetes.io/name: sybline-operator
        app.kubernetes.io/version: 0.12.0
    spec:
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app.kubernetes.io/instance: release
                  app.kubernetes.io/name: sybline-operator
              topologyKey: kubernetes.io/hostname
            weight: 100
      containers:
      - args:
        - run
        - --listen=:8080
        - --scaler=:9090
        - --log-level=info
        - --lease=release
        env:
        - name: SYBLINE_OPERATOR_BROKER_IMAGE
          value: sybline:0.12.0
        - name: POD_NAME
          valueFrom:
            fieldRef:
              apiVersion: v1
              fieldPath: metadata.name
        - name: POD_NAMESPACE
          valueFrom:
            fieldRef:
              apiVersion: v1
              fieldPath: metadata.namespace
        image: sybline-operator:0.12.0
        imagePullPolicy: IfNotPresent
        livenessProbe:
          failureThreshold: 6
          httpGet:
            path: /livez
            port: http
          periodSeconds: 20
          timeoutSeconds: 5
        name: operator
        ports:
        - containerPort: 8080
          name: http
          protocol: TCP
        - containerPort: 9090
          name: grpc-scaler
          protocol: TCP
        readinessProbe:
          httpGet:
            path: /readyz
            port: http
          periodSeconds: 5
          timeoutSeconds: 5
        resources:
          limits:
            memory: 512Mi
          requests:
            cpu: 50m
            memory: 128Mi
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
        startupProbe:
          exec:
            command:
            - python3
            - -c
            - "import time, urllib.error, urllib.request\nends_s = time.monotonic() + 20\nwhile True:\n    try:\n        urllib.request.urlopen(\"\
              http://127.0.0.1:8080/readyz\", timeout=5)\n        break\n    except urllib.error.HTTPError:\n        if time.monotonic()\
              \ > ends_s:\n            break\n    except OSError:\n        pass\n    time.sleep(0.2)\n"
          periodSeconds: 2
          timeoutSeconds: 60
        volumeMounts:
        - mountPath: /tmp
          name: tmp
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        seccompProfile:
          type: RuntimeDefault
      serviceAccountName: release
      terminationGracePeriodSeconds: 90
      tolerations:
      - effect: NoExecute
        key: node.kubernetes.io/not-ready
        operator: Exists
        tolerationSeconds: 30
      - effect: NoExecute
        key: node.kubernetes.io/unreachable
        operator: Exists
        tolerationSeconds: 30
      volumes:
      - emptyDir:
          medium: Memory
          sizeLimit: 16Mi
        name: tmp
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  labels:
    app.kubernetes.io/instance: release
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: sybline-operator
    app.kubernetes.io/version: 0.12.0
  name: release
  namespace: sybline-system
spec:
  ingress:
  - ports:
    - port: 8080
      protocol: TCP
  - from:
    - namespaceSelector:
        matchLabels:
          kubernetes.io/metadata.name: keda
    ports:
    - port: 9090
      protocol: TCP
  podSelector:
    matchLabels:
      app.kubernetes.io/instance: release
      app.kubernetes.io/name: sybline-operator
  policyTypes:
  - Ingress
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  labels:
    app.kubernetes.io/instance: release
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: sybline-operator
    app.kubernetes.io/version: 0.12.0
  name: release
  namespace: sybline-system
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/instance: release
      app.kubernetes.io/name: sybline-operator
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  labels:
    app.kubernetes.io/instance: release
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: sybline-operator
    app.kubernetes.io/version: 0.12.0
  name: release-lease
  namespace: sybline-system
rules:
- apiGroups:
  - coordination.k8s.io
  resources:
  - leases
  verbs:
  - create
- apiGroups:
  - coordination.k8s.io
  resourceNames:
  - release
  resources:
  - leases
  verbs:
  - get
  - update
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  labels:
    app.kubernetes.io/instance: release
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: sybline-operator
    app.kubernetes.io/version: 0.12.0
  name: release-lease
  namespace: sybline-system
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: release-lease
subjects:
- kind: ServiceAccount
  name: release
  namespace: sybline-system
---
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/instance: release
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: sybline-operator
    app.kubernetes.io/version: 0.12.0
  name: release-metrics
  namespace: sybline-system
spec:
  ports:
  - name: http
    port: 8080
    protocol: TCP
    targetPort: http
  selector:
    app.kubernetes.io/instance: release
    app.kubernetes.io/name: sybline-operator
---
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/instance: release
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: sybline-operator
    app.kubernetes.io/version: 0.12.0
  name: release-scaler
  namespace: sybline-system
spec:
  ports:
  - appProtocol: grpc
    name: grpc-scaler
    port: 9090
    protocol: TCP
    targetPort: grpc-scaler
  selector:
    app.kubernetes.io/instance: release
    app.kubernetes.io/name: sybline-operator
---
apiVersion: v1
kind: ServiceAccount
metadata:
  labels:
    app.kubernetes.io/instance: release
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: sybline-operator
    app.kubernetes.io/version: 0.12.0
  name: release
  namespace: sybline-system
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  annotations:
    argocd.argoproj.io/sync-options: Prune=false
    helm.sh/resource-policy: keep
    kustomize.toolkit.fluxcd.io/prune: disabled
  labels:
    app.kubernetes.io/name: sybline-crds
  name: sybline-no-downgrade
spec:
  failurePolicy: Fail
  matchConstraints:
    matchPolicy: Equivalent
    namespaceSelector: {}
    objectSelector:
      matchExpressions:
      - key: app.kubernetes.io/name
        operator: In
        values:
        - sybline-operator
        - sybline-crds
    resourceRules:
    - apiGroups:
      - '*'
      apiVersions:
      - '*'
      operations:
      - CREATE
      - UPDATE
      resources:
      - customresourcedefinitions
      - deployments
      - serviceaccounts
      - services
      - configmaps
      - networkpolicies
      - poddisruptionbudgets
      - roles
      - rolebindings
      - clusterroles
      - clusterrolebindings
      - podmonitors
      - prometheusrules
      scope: '*'
  validations:
  - expression: size(variables.releases) < 2 || variables.releases[0] >= variables.releases[1]
    message: an older release of the Sybline operator would drop fields of your resources; see "Downgrading the operator"
      in docs/operations/upgrade.md
    reason: Forbidden
  variables:
  - expression: '[object, oldObject].map(each, each == null ? ''0.12.0'' : request.kind.kind == ''CustomResourceDefinition''
      ? string(each.spec.versions[0].schema.openAPIV3Schema.?title.orValue(''0.0'')) : request.kind.kind == ''Deployment''
      ? string(each.spec.template.metadata.?labels[?''app.kubernetes.io/version''].orValue('''')) : string(each.metadata.?labels[?''app.kubernetes.io/version''].orValue('''')))'
    name: versions
  - expression: variables.versions.map(each, each.find('[0-9]{1,6}[.][0-9]{1,6}')).filter(each, each != '') .map(each, int(each.split('.')[0])
      * 1000000 + int(each.split('.')[1]))
    name: releases
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  annotations:
    argocd.argoproj.io/sync-options: Prune=false
    helm.sh/resource-policy: keep
    kustomize.toolkit.fluxcd.io/prune: disabled
  labels:
    app.kubernetes.io/name: sybline-crds
  name: sybline-no-downgrade
spec:
  policyName: sybline-no-downgrade
  validationActions:
  - Deny
