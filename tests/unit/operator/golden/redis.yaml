apiVersion: v1
automountServiceAccountToken: false
kind: ServiceAccount
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/managed-by: sybline-operator
    app.kubernetes.io/name: sybline
    sybline.io/cluster: orders
  name: orders
  namespace: shop
  ownerReferences:
  - apiVersion: sybline.io/v1alpha1
    controller: true
    kind: SyblineCluster
    name: orders
    uid: 0b6e0c9e-0000-4000-8000-000000000000
---
apiVersion: v1
kind: Secret
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/managed-by: sybline-operator
    app.kubernetes.io/name: sybline
    sybline.io/cluster: orders
  name: orders-admin
  namespace: shop
stringData:
  host: orders.shop.svc
  password: not-random
  port: '2221'
  type: sybline
  username: sybline
type: Opaque
---
apiVersion: v1
kind: Secret
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/managed-by: sybline-operator
    app.kubernetes.io/name: sybline
    sybline.io/cluster: orders
  name: orders-peer
  namespace: shop
stringData:
  secret: not-random
type: Opaque
---
apiVersion: v1
data:
  member: orders-0
  voters: '2'
kind: ConfigMap
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/managed-by: sybline-operator
    app.kubernetes.io/name: sybline
    sybline.io/cluster: orders
  name: orders-seed
  namespace: shop
  ownerReferences:
  - apiVersion: sybline.io/v1alpha1
    controller: true
    kind: SyblineCluster
    name: orders
    uid: 0b6e0c9e-0000-4000-8000-000000000000
---
apiVersion: v1
data:
  sybline.yaml: "admin:\n  password_file: /etc/sybline/admin/password\nmember:\n  bootstrap_seed_file: /etc/sybline/seed/member\n\
    \  cluster_id: shop.orders\n  data_dir: /data/sybline\n  recovery_file: /etc/sybline/recovery/order\npeer:\n  secret_file:\
    \ /etc/sybline/peer/secret\nredis:\n  addresses: redis\n  mode: single\n  password_file: /etc/sybline/redis/password\n\
    \  username: sybline\nsessions:\n  realm: shop\n  store: redis\ntls:\n  ca_file: /etc/sybline/tls/ca.crt\n  cert_file:\
    \ /etc/sybline/tls/tls.crt\n  client_auth: none\n  enabled: true\n  key_file: /etc/sybline/tls/tls.key\n"
  sybline.yaml.optional: "admin:\n  reset_file: /etc/sybline/peer/reset-admin\nlisten:\n  rest_port: 7879\n"
kind: ConfigMap
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/managed-by: sybline-operator
    app.kubernetes.io/name: sybline
    sybline.io/cluster: orders
  name: orders-config
  namespace: shop
  ownerReferences:
  - apiVersion: sybline.io/v1alpha1
    controller: true
    kind: SyblineCluster
    name: orders
    uid: 0b6e0c9e-0000-4000-8000-000000000000
---
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/managed-by: sybline-operator
    app.kubernetes.io/name: sybline
    sybline.io/cluster: orders
  name: orders-peers
  namespace: shop
  ownerReferences:
  - apiVersion: sybline.io/v1alpha1
    controller: true
    kind: SyblineCluster
    name: orders
    uid: 0b6e0c9e-0000-4000-8000-000000000000
spec:
  clusterIP: None
  ports:
  - appProtocol: tcp
    name: tcp-peer
    port: 1111
    protocol: TCP
    targetPort: peer
  - appProtocol: tls
    name: grpc
    port: 2221
    protocol: TCP
    targetPort: grpc
  - appProtocol: tls
    name: http
    port: 7878
    protocol: TCP
    targetPort: http
  - appProtocol: tls
    name: rest
    port: 7879
    protocol: TCP
    targetPort: 7879
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: sybline
    sybline.io/cluster: orders
---
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/managed-by: sybline-operator
    app.kubernetes.io/name: sybline
    sybline.io/cluster: orders
  name: orders
  namespace: shop
  ownerReferences:
  - apiVersion: sybline.io/v1alpha1
    controller: true
    kind: SyblineCluster
    name: orders
    uid: 0b6e0c9e-0000-4000-8000-000000000000
spec:
  ipFamilyPolicy: SingleStack
  ports:
  - appProtocol: tls
    name: grpc
    port: 2221
    protocol: TCP
    targetPort: grpc
  - appProtocol: tls
    name: rest
    port: 7879
    protocol: TCP
    targetPort: 7879
  selector:
    app.kubernetes.io/name: sybline
    sybline.io/cluster: orders
  type: ClusterIP
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/managed-by: sybline-operator
    app.kubernetes.io/name: sybline
    sybline.io/cluster: orders
  name: orders
  namespace: shop
  ownerReferences:
  - apiVersion: sybline.io/v1alpha1
    controller: true
    kind: SyblineCluster
    name: orders
    uid: 0b6e0c9e-0000-4000-8000-000000000000
spec:
  minAvailable: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: sybline
      sybline.io/cluster: orders
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  annotations:
    sybline.io/left: 1-e80f1a6e009e81b9
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/managed-by: sybline-operator
    app.kubernetes.io/name: sybline
    sybline.io/cluster: orders
  name: orders
  namespace: shop
  ownerReferences:
  - apiVersion: sybline.io/v1alpha1
    controller: true
    kind: SyblineCluster
    name: orders
    uid: 0b6e0c9e-0000-4000-8000-000000000000
spec:
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  podManagementPolicy: Parallel
  replicas: 3
  revisionHistoryLimit: 3
  selector:
    matchLabels:
      app.kubernetes.io/name: sybline
      sybline.io/cluster: orders
  serviceName: orders-peers
  template:
    metadata:
      annotations:
        cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: tmp
        kubectl.kubernetes.io/default-container: broker
        sybline.io/made-of: '{"definitions":"","extras":"159af7ea48fa1eec","image":"sybline:0.1.0","resources":{},"scheduling":"44136fa355b3678a","settings":{"admin":{"password_file":"/etc/sybline/admin/password"},"member":{"bootstrap_seed_file":"/etc/sybline/seed/member","cluster_id":"shop.orders","data_dir":"/data/sybline","recovery_file":"/etc/sybline/recovery/order"},"peer":{"secret_file":"/etc/sybline/peer/secret"},"redis":{"addresses":"redis","mode":"single","password_file":"/etc/sybline/redis/password","username":"sybline"},"sessions":{"realm":"shop","store":"redis"},"tls":{"ca_file":"/etc/sybline/tls/ca.crt","cert_file":"/etc/sybline/tls/tls.crt","client_auth":"none","enabled":true,"key_file":"/etc/sybline/tls/tls.key"}},"spec":"59914b5692a6fc51"}'
        sybline.io/template: 4f19fdc98939dd8b
      labels:
        app.kubernetes.io/component: broker
        app.kubernetes.io/managed-by: sybline-operator
        app.kubernetes.io/name: sybline
        sybline.io/cluster: orders
    spec:
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: sybline
                  sybline.io/cluster: orders
              topologyKey: kubernetes.io/hostname
            weight: 100
      automountServiceAccountToken: false
      containers:
      - args:
        - serve
        - --config
        - /etc/sybline/config/sybline.yaml
        env:
        - name: SYBLINE_MEMBER__NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: SYBLINE_MEMBER__ADDRESS
          value: $(SYBLINE_MEMBER__NAME).orders-peers.shop.svc:1111
        - name: SYBLINE_ADMIN__USERNAME
          valueFrom:
            secretKeyRef:
              key: username
              name: orders-admin
        image: sybline:0.1.0
        imagePullPolicy: IfNotPresent
        livenessProbe:
          failureThreshold: 6
          httpGet:
            path: /livez
            port: http
            scheme: HTTPS
          periodSeconds: 10
          timeoutSeconds: 3
        name: broker
        ports:
        - containerPort: 2221
          name: grpc
          protocol: TCP
        - containerPort: 7878
          name: http
          protocol: TCP
        - containerPort: 1111
          name: peer
          protocol: TCP
        - containerPort: 7879
          name: rest
          protocol: TCP
        readinessProbe:
          failureThreshold: 2
          httpGet:
            path: /readyz
            port: http
            scheme: HTTPS
          periodSeconds: 2
          timeoutSeconds: 3
        resources:
          requests:
            cpu: 100m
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
            - "\nimport http.client, sys, time\ndef ask(path):\n    member = http.client.HTTPSConnection(\"127.0.0.1\", 7878,\
              \ context=__import__('ssl')._create_unverified_context())\n    member.request(\"GET\", path)\n    return member.getresponse().status\
              \ == 200\nends_s = time.monotonic() + 240\nwhile True:\n    try:\n        is_live = ask(\"/livez?wait=ready\"\
              )\n        if not is_live or ask(\"/readyz\") or time.monotonic() > ends_s:\n            sys.exit(not is_live)\n\
              \    except ConnectionRefusedError:\n        pass\n    time.sleep(0.5)\n"
          failureThreshold: 6
          periodSeconds: 2
          timeoutSeconds: 300
        terminationMessagePolicy: FallbackToLogsOnError
        volumeMounts:
        - mountPath: /data
          name: data
        - mountPath: /etc/sybline/config
          name: config
          readOnly: true
        - mountPath: /etc/sybline/peer
          name: peer
          readOnly: true
        - mountPath: /etc/sybline/admin
          name: admin
          readOnly: true
        - mountPath: /etc/sybline/seed
          name: seed
          readOnly: true
        - mountPath: /etc/sybline/recovery
          name: recovery
          readOnly: true
        - mountPath: /tmp
          name: tmp
        - mountPath: /etc/sybline/tls
          name: tls
          readOnly: true
        - mountPath: /etc/sybline/redis
          name: redis
          readOnly: true
      enableServiceLinks: false
      securityContext:
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 10001
        runAsNonRoot: true
        runAsUser: 10001
        seccompProfile:
          type: RuntimeDefault
      serviceAccountName: orders
      terminationGracePeriodSeconds: 40
      topologySpreadConstraints:
      - labelSelector:
          matchLabels:
            app.kubernetes.io/name: sybline
            sybline.io/cluster: orders
        maxSkew: 1
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: ScheduleAnyway
      - labelSelector:
          matchLabels:
            app.kubernetes.io/name: sybline
            sybline.io/cluster: orders
        maxSkew: 1
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: ScheduleAnyway
      volumes:
      - configMap:
          name: orders-config
        name: config
      - name: peer
        secret:
          defaultMode: 288
          secretName: orders-peer
      - name: admin
        secret:
          defaultMode: 288
          secretName: orders-admin
      - configMap:
          name: orders-seed
          optional: true
        name: seed
      - configMap:
          items:
          - key: order
            path: order
          name: orders-recovery
          optional: true
        name: recovery
      - emptyDir: {}
        name: tmp
      - name: tls
        secret:
          defaultMode: 288
          secretName: orders-tls
      - name: redis
        projected:
          defaultMode: 288
          sources:
          - secret:
              items:
              - key: password
                path: password
              name: redis-login
  updateStrategy:
    type: OnDelete
  volumeClaimTemplates:
  - metadata:
      name: data
    spec:
      accessModes:
      - ReadWriteOnce
      resources:
        requests:
          storage: 10Gi
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/managed-by: sybline-operator
    app.kubernetes.io/name: sybline
    sybline.io/cluster: orders
  name: orders
  namespace: shop
  ownerReferences:
  - apiVersion: sybline.io/v1alpha1
    controller: true
    kind: SyblineCluster
    name: orders
    uid: 0b6e0c9e-0000-4000-8000-000000000000
spec:
  ingress:
  - from:
    - podSelector:
        matchLabels:
          app.kubernetes.io/name: sybline
          sybline.io/cluster: orders
    ports:
    - port: 1111
      protocol: TCP
  - from:
    - podSelector:
        matchLabels:
          app.kubernetes.io/name: sybline
          sybline.io/cluster: orders
    - namespaceSelector:
        matchLabels:
          kubernetes.io/metadata.name: sybline-system
      podSelector:
        matchLabels:
          app.kubernetes.io/name: sybline-operator
    ports:
    - port: 2221
      protocol: TCP
    - port: 7878
      protocol: TCP
  - ports:
    - port: 2221
      protocol: TCP
    - port: 7879
      protocol: TCP
  - ports:
    - port: 7878
      protocol: TCP
  podSelector:
    matchLabels:
      app.kubernetes.io/name: sybline
      sybline.io/cluster: orders
  policyTypes:
  - Ingress
