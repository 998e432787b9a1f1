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
  voters: '3'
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
  sybline.yaml: "admin:\n  password_file: /etc/sybline/admin/password\ngrpc:\n  drain_s: 120\nmember:\n  bootstrap_seed_file:\
    \ /etc/sybline/seed/member\n  cluster_id: shop.orders\n  data_dir: /data/sybline\n  recovery_file: /etc/sybline/recovery/order\n\
    peer:\n  secret_file: /etc/sybline/peer/secret\nqueues:\n  lease_s: 30\nredis:\n  addresses: rediss://sentinel-0.redis,rediss://sentinel-1.redis:26380\n\
    \  ca_file: /etc/sybline/redis/ca\n  cert_file: /etc/sybline/redis/cert\n  key_file: /etc/sybline/redis/key\n  master_name:\
    \ main\n  mode: sentinel\n  password_file: /etc/sybline/redis/password\n  sentinel_password_file: /etc/sybline/redis/sentinel_password\n\
    \  sentinel_username: watcher\n  username: sybline\nsessions:\n  realm: shop\n  store: redis\ntls:\n  ca_file: /etc/sybline/tls/ca.crt\n\
    \  cert_file: /etc/sybline/tls/tls.crt\n  client_auth: required\n  enabled: true\n  key_file: /etc/sybline/tls/tls.key\n"
  sybline.yaml.optional: "admin:\n  reset_file: /etc/sybline/peer/reset-admin\namqp:\n  enabled: true\n  max_connections:\
    \ 2000\n  virtual_host: shop\nlisten:\n  rest_port: 7879\nrest:\n  on_http_port: false\n"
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
  - appProtocol: tls
    name: amqp
    port: 5671
    protocol: TCP
    targetPort: amqp
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: sybline
    sybline.io/cluster: orders
---
apiVersion: v1
kind: Service
metadata:
  annotations:
    example.com/internal: 'true'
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
  externalTrafficPolicy: Local
  ipFamilyPolicy: PreferDualStack
  loadBalancerSourceRanges:
  - 192.0.2.0/24
  ports:
  - appProtocol: tls
    name: grpc
    port: 2221
    protocol: TCP
    targetPort: grpc
  - appProtocol: tls
    name: amqp
    port: 5671
    protocol: TCP
    targetPort: amqp
  selector:
    app.kubernetes.io/name: sybline
    sybline.io/cluster: orders
  type: LoadBalancer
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
  minAvailable: 3
  selector:
    matchLabels:
      app.kubernetes.io/name: sybline
      sybline.io/cluster: orders
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  annotations:
    sybline.io/left: 1-cf72c63ee95f8950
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
  replicas: 5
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
        example.com/owner: shop
        kubectl.kubernetes.io/default-container: broker
        sybline.io/made-of: '{"definitions":"","extras":"30d74f34c74da479","image":"registry.example/sybline:1.2.3","resources":{"limits":{"memory":"1Gi"},"requests":{"cpu":"500m","ephemeral-storage":"64Mi","memory":"1Gi"}},"scheduling":"9b49b101faf09e34","settings":{"admin":{"password_file":"/etc/sybline/admin/password"},"amqp":{"enabled":true,"max_connections":2000,"virtual_host":"shop"},"grpc":{"drain_s":120},"member":{"bootstrap_seed_file":"/etc/sybline/seed/member","cluster_id":"shop.orders","data_dir":"/data/sybline","recovery_file":"/etc/sybline/recovery/order"},"peer":{"secret_file":"/etc/sybline/peer/secret"},"redis":{"addresses":"rediss://sentinel-0.redis,rediss://sentinel-1.redis:26380","ca_file":"/etc/sybline/redis/ca","cert_file":"/etc/sybline/redis/cert","key_file":"/etc/sybline/redis/key","master_name":"main","mode":"sentinel","password_file":"/etc/sybline/redis/password","sentinel_password_file":"/etc/sybline/redis/sentinel_password","sentinel_username":"watcher","username":"sybline"},"sessions":{"realm":"shop","store":"redis"},"tls":{"ca_file":"/etc/sybline/tls/ca.crt","cert_file":"/etc/sybline/tls/tls.crt","client_auth":"required","enabled":true,"key_file":"/etc/sybline/tls/tls.key"}},"spec":"10a8d426730c3ff0"}'
        sybline.io/template: ad040b09888dd02e
      labels:
        app.kubernetes.io/component: broker
        app.kubernetes.io/managed-by: sybline-operator
        app.kubernetes.io/name: sybline
        sybline.io/cluster: orders
        team: shop
    spec:
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
            - matchExpressions:
              - key: example.com/pool
                operator: In
                values:
                - brokers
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
        - name: TZ
          value: Europe/Berlin
        image: registry.example/sybline:1.2.3
        imagePullPolicy: Always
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
        - containerPort: 5671
          name: amqp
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
          limits:
            memory: 1Gi
          requests:
            cpu: 500m
            ephemeral-storage: 64Mi
            memory: 1Gi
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
      - image: registry.example/audit:4
        name: audit
        ports:
        - containerPort: 9000
          name: audit
        resources:
          limits:
            memory: 64Mi
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            add:
            - NET_BIND_SERVICE
            drop:
            - ALL
          readOnlyRootFilesystem: true
          runAsUser: 20000
        volumeMounts:
        - mountPath: /etc/shipper
          name: shipper
          readOnly: true
      enableServiceLinks: false
      imagePullSecrets:
      - name: registry
      nodeSelector:
        kubernetes.io/arch: amd64
      priorityClassName: messaging
      runtimeClassName: sandboxed
      securityContext:
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 10001
        runAsNonRoot: true
        runAsUser: 10001
        seccompProfile:
          type: RuntimeDefault
      serviceAccountName: orders
      terminationGracePeriodSeconds: 157
      tolerations:
      - effect: NoSchedule
        key: example.com/dedicated
        operator: Equal
        value: brokers
      topologySpreadConstraints:
      - labelSelector:
          matchLabels:
            sybline.io/cluster: orders
        maxSkew: 1
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: DoNotSchedule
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
              name: redis
          - secret:
              items:
              - key: sentinel
                path: sentinel_password
              name: redis
          - secret:
              items:
              - key: ca.crt
                path: ca
              name: redis-certificate
          - secret:
              items:
              - key: tls.crt
                path: cert
              name: redis-certificate
          - secret:
              items:
              - key: tls.key
                path: key
              name: redis-certificate
      - configMap:
          name: shipper
        name: shipper
  updateStrategy:
    type: OnDelete
  volumeClaimTemplates:
  - metadata:
      annotations:
        sybline.io/named-class: 'true'
      name: data
    spec:
      accessModes:
      - ReadWriteOnce
      resources:
        requests:
          storage: 100Gi
      storageClassName: fast
---
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/managed-by: sybline-operator
    app.kubernetes.io/name: sybline
    sybline.io/cluster: orders
  name: orders-http
  namespace: shop
  ownerReferences:
  - apiVersion: sybline.io/v1alpha1
    controller: true
    kind: SyblineCluster
    name: orders
    uid: 0b6e0c9e-0000-4000-8000-000000000000
spec:
  ipFamilyPolicy: PreferDualStack
  ports:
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
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/managed-by: sybline-operator
    app.kubernetes.io/name: sybline
    sybline.io/cluster: orders
  name: orders-external
  namespace: shop
  ownerReferences:
  - apiVersion: sybline.io/v1alpha1
    controller: true
    kind: SyblineCluster
    name: orders
    uid: 0b6e0c9e-0000-4000-8000-000000000000
spec:
  ipFamilyPolicy: SingleStack
  loadBalancerClass: example.com/internal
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
  - appProtocol: tls
    name: amqp
    port: 5671
    protocol: TCP
    targetPort: amqp
  selector:
    app.kubernetes.io/name: sybline
    sybline.io/cluster: orders
  type: LoadBalancer
---
apiVersion: batch/v1
kind: CronJob
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/managed-by: sybline-operator
    app.kubernetes.io/name: sybline
    sybline.io/cluster: orders
  name: orders-backup
  namespace: shop
  ownerReferences:
  - apiVersion: sybline.io/v1alpha1
    controller: true
    kind: SyblineCluster
    name: orders
    uid: 0b6e0c9e-0000-4000-8000-000000000000
spec:
  concurrencyPolicy: Forbid
  failedJobsHistoryLimit: 1
  jobTemplate:
    metadata:
      annotations:
        sybline.io/store: 2bd869ffa2330889
        sybline.io/template: 3a599ed517d25154
      labels:
        app.kubernetes.io/component: broker
        app.kubernetes.io/managed-by: sybline-operator
        app.kubernetes.io/name: sybline
        sybline.io/cluster: orders
    spec:
      activeDeadlineSeconds: 21600
      backoffLimit: 2
      template:
        metadata:
          annotations:
            example.com/owner: shop
            kubectl.kubernetes.io/default-container: backup
          labels:
            app.kubernetes.io/component: backup
            app.kubernetes.io/managed-by: sybline-operator
            app.kubernetes.io/name: sybline-backup
            sybline.io/part-of: orders
        spec:
          affinity:
            nodeAffinity:
              requiredDuringSchedulingIgnoredDuringExecution:
                nodeSelectorTerms:
                - matchExpressions:
                  - key: example.com/pool
                    operator: In
                    values:
                    - brokers
          automountServiceAccountToken: false
          containers:
          - args:
            - backup
            - --to=s3://backups/orders
            - --keep=14
            - --rate=64
            - --keep-for=1d
            - --keep-daily=14
            - --server=orders-0.orders-peers.shop.svc:2221
            - --server=orders-1.orders-peers.shop.svc:2221
            - --server=orders-2.orders-peers.shop.svc:2221
            - --server=orders-3.orders-peers.shop.svc:2221
            - --server=orders-4.orders-peers.shop.svc:2221
            - --user=$(ADMIN_USERNAME)
            - --password-file=/etc/sybline/admin/password
            - --ca=/etc/sybline/ca/ca.crt
            - --server-name=orders.shop.svc
            - --cert=/etc/sybline/client/tls.crt
            - --key=/etc/sybline/client/tls.key
            - --endpoint=https://s3.example
            - --result-file=/dev/termination-log
            env:
            - name: ADMIN_USERNAME
              valueFrom:
                secretKeyRef:
                  key: username
                  name: orders-admin
            - name: AWS_ACCESS_KEY_ID
              valueFrom:
                secretKeyRef:
                  key: AWS_ACCESS_KEY_ID
                  name: s3
            - name: AWS_SECRET_ACCESS_KEY
              valueFrom:
                secretKeyRef:
                  key: AWS_SECRET_ACCESS_KEY
                  name: s3
            - name: AWS_SESSION_TOKEN
              valueFrom:
                secretKeyRef:
                  key: AWS_SESSION_TOKEN
                  name: s3
                  optional: true
            - name: AWS_DEFAULT_REGION
              value: eu-1
            - name: AWS_EC2_METADATA_DISABLED
              value: 'true'
            - name: AWS_CA_BUNDLE
              value: /etc/sybline/s3-ca/ca.crt
            - name: no_grpc_proxy
              value: orders-peers.shop.svc
            image: registry.example/sybline:1.2.3
            imagePullPolicy: Always
            name: backup
            resources:
              limits:
                memory: 1Gi
              requests:
                cpu: 50m
                ephemeral-storage: 64Mi
                memory: 128Mi
            securityContext:
              allowPrivilegeEscalation: false
              capabilities:
                drop:
                - ALL
              readOnlyRootFilesystem: true
            terminationMessagePolicy: FallbackToLogsOnError
            volumeMounts:
            - mountPath: /etc/sybline/admin
              name: admin
              readOnly: true
            - mountPath: /etc/sybline/ca
              name: ca
              readOnly: true
            - mountPath: /etc/sybline/client
              name: client
              readOnly: true
            - mountPath: /etc/sybline/s3-ca
              name: s3-ca
              readOnly: true
          enableServiceLinks: false
          imagePullSecrets:
          - name: registry
          nodeSelector:
            kubernetes.io/arch: amd64
          restartPolicy: Never
          runtimeClassName: sandboxed
          securityContext:
            fsGroup: 10001
            runAsGroup: 10001
            runAsNonRoot: true
            runAsUser: 10001
            seccompProfile:
              type: RuntimeDefault
          tolerations:
          - effect: NoSchedule
            key: example.com/dedicated
            operator: Equal
            value: brokers
          volumes:
          - name: admin
            secret:
              defaultMode: 288
              secretName: orders-admin
          - configMap:
              name: orders-ca
            name: ca
          - name: client
            secret:
              defaultMode: 288
              secretName: backup-certificate
          - name: s3-ca
            secret:
              defaultMode: 288
              secretName: s3-ca
  schedule: 0 3 * * *
  startingDeadlineSeconds: 3600
  successfulJobsHistoryLimit: 1
  suspend: false
  timeZone: Europe/Berlin
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  annotations:
    sybline.io/named-class: 'true'
    sybline.io/restoring: 'true'
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/managed-by: sybline-operator
    app.kubernetes.io/name: sybline
    sybline.io/cluster: orders
  name: data-orders-0
  namespace: shop
spec:
  accessModes:
  - ReadWriteOnce
  resources:
    requests:
      storage: 100Gi
  storageClassName: fast
---
apiVersion: batch/v1
kind: Job
metadata:
  annotations:
    sybline.io/template: 1ec78cdfbce681ce
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/managed-by: sybline-operator
    app.kubernetes.io/name: sybline
    sybline.io/cluster: orders
  name: orders-restore
  namespace: shop
  ownerReferences:
  - apiVersion: sybline.io/v1alpha1
    controller: true
    kind: SyblineCluster
    name: orders
    uid: 0b6e0c9e-0000-4000-8000-000000000000
spec:
  activeDeadlineSeconds: 21600
  backoffLimit: 2
  template:
    metadata:
      annotations:
        example.com/owner: shop
        kubectl.kubernetes.io/default-container: restore
      labels:
        app.kubernetes.io/component: restore
        app.kubernetes.io/managed-by: sybline-operator
        app.kubernetes.io/name: sybline-restore
        sybline.io/part-of: orders
    spec:
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
            - matchExpressions:
              - key: example.com/pool
                operator: In
                values:
                - brokers
      automountServiceAccountToken: false
      containers:
      - args:
        - restore
        - --from=s3://backups/orders
        - --backup=20261125T030001Z-48211
        - --source-cluster=shop.old
        - --if-none=fail
        - --voters=3
        - --skip-if-restored
        - --set=member.cluster_id=shop.orders
        - --set=member.data_dir=/data/sybline
        - --set=member.name=orders-0
        - --set=member.address=orders-0.orders-peers.shop.svc:1111
        - --set=peer.secret_file=/etc/sybline/peer/secret
        - --set=admin.username=$(ADMIN_USERNAME)
        - --set=admin.password_file=/etc/sybline/admin/password
        - --endpoint=https://s3.example
        - --result-file=/dev/termination-log
        env:
        - name: ADMIN_USERNAME
          valueFrom:
            secretKeyRef:
              key: username
              name: orders-admin
        - name: AWS_ACCESS_KEY_ID
          valueFrom:
            secretKeyRef:
              key: AWS_ACCESS_KEY_ID
              name: s3
        - name: AWS_SECRET_ACCESS_KEY
          valueFrom:
            secretKeyRef:
              key: AWS_SECRET_ACCESS_KEY
              name: s3
        - name: AWS_SESSION_TOKEN
          valueFrom:
            secretKeyRef:
              key: AWS_SESSION_TOKEN
              name: s3
              optional: true
        - name: AWS_DEFAULT_REGION
          value: eu-1
        - name: AWS_EC2_METADATA_DISABLED
          value: 'true'
        - name: AWS_CA_BUNDLE
          value: /etc/sybline/s3-ca/ca.crt
        image: registry.example/sybline:1.2.3
        imagePullPolicy: Always
        name: restore
        resources:
          limits:
            memory: 1Gi
          requests:
            cpu: 50m
            ephemeral-storage: 64Mi
            memory: 128Mi
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
        terminationMessagePolicy: FallbackToLogsOnError
        volumeMounts:
        - mountPath: /etc/sybline/admin
          name: admin
          readOnly: true
        - mountPath: /etc/sybline/peer
          name: peer
          readOnly: true
        - mountPath: /etc/sybline/s3-ca
          name: s3-ca
          readOnly: true
        - mountPath: /data
          name: data
      enableServiceLinks: false
      imagePullSecrets:
      - name: registry
      nodeSelector:
        kubernetes.io/arch: amd64
      restartPolicy: Never
      runtimeClassName: sandboxed
      securityContext:
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 10001
        runAsNonRoot: true
        runAsUser: 10001
        seccompProfile:
          type: RuntimeDefault
      tolerations:
      - effect: NoSchedule
        key: example.com/dedicated
        operator: Equal
        value: brokers
      volumes:
      - name: admin
        secret:
          defaultMode: 288
          secretName: orders-admin
      - name: peer
        secret:
          defaultMode: 288
          secretName: orders-peer
      - name: s3-ca
        secret:
          defaultMode: 288
          secretName: s3-ca
      - name: data
        persistentVolumeClaim:
          claimName: data-orders-0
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
  - from:
    - podSelector:
        matchLabels:
          app.kubernetes.io/name: sybline-console
          sybline.io/part-of: orders
    ports:
    - port: 2221
      protocol: TCP
  - from:
    - podSelector:
        matchLabels:
          app.kubernetes.io/name: sybline-backup
          sybline.io/part-of: orders
    ports:
    - port: 2221
      protocol: TCP
  - from:
    - podSelector:
        matchLabels:
          app: shop
    ports:
    - port: 2221
      protocol: TCP
    - port: 7879
      protocol: TCP
    - port: 5671
      protocol: TCP
    - port: 9000
      protocol: TCP
  - from:
    - namespaceSelector:
        matchLabels:
          kubernetes.io/metadata.name: monitoring
    ports:
    - port: 7878
      protocol: TCP
    - port: 9000
      protocol: TCP
  podSelector:
    matchLabels:
      app.kubernetes.io/name: sybline
      sybline.io/cluster: orders
  policyTypes:
  - Ingress
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/managed-by: sybline-operator
    app.kubernetes.io/name: sybline
    release: prometheus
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
  podMetricsEndpoints:
  - interval: 15s
    path: /metrics
    port: http
    scheme: https
    tlsConfig:
      ca:
        configMap:
          key: ca.crt
          name: orders-ca
      serverName: orders.shop.svc
  podTargetLabels:
  - sybline.io/cluster
  selector:
    matchLabels:
      app.kubernetes.io/name: sybline
      sybline.io/cluster: orders
---
apiVersion: apps/v1
kind: Deployment
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/managed-by: sybline-operator
    app.kubernetes.io/name: sybline
    sybline.io/cluster: orders
  name: orders-console
  namespace: shop
  ownerReferences:
  - apiVersion: sybline.io/v1alpha1
    controller: true
    kind: SyblineCluster
    name: orders
    uid: 0b6e0c9e-0000-4000-8000-000000000000
spec:
  replicas: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: sybline-console
      sybline.io/part-of: orders
  template:
    metadata:
      annotations:
        kubectl.kubernetes.io/default-container: console
      labels:
        app.kubernetes.io/component: console
        app.kubernetes.io/managed-by: sybline-operator
        app.kubernetes.io/name: sybline-console
        sybline.io/part-of: orders
    spec:
      automountServiceAccountToken: false
      containers:
      - args:
        - console
        - --listen=0.0.0.0:8080
        - --server=orders.shop.svc:2221
        - --ca
        - /etc/sybline/ca/ca.crt
        - --cert
        - /etc/sybline/proof/tls.crt
        - --key
        - /etc/sybline/proof/tls.key
        - --https
        image: registry.example/sybline:1.2.3
        imagePullPolicy: Always
        name: console
        ports:
        - containerPort: 8080
          name: http
          protocol: TCP
        readinessProbe:
          httpGet:
            path: /
            port: http
          timeoutSeconds: 3
        resources:
          limits:
            memory: 1Gi
          requests:
            cpu: 20m
            memory: 64Mi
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
            - "\nimport socket, time\nwhile socket.socket().connect_ex((\"127.0.0.1\", 8080)):\n    time.sleep(0.2)\n"
          periodSeconds: 2
          timeoutSeconds: 120
        volumeMounts:
        - mountPath: /etc/sybline/ca
          name: ca
          readOnly: true
        - mountPath: /etc/sybline/proof
          name: proof
          readOnly: true
      enableServiceLinks: false
      imagePullSecrets:
      - name: registry
      nodeSelector:
        kubernetes.io/arch: amd64
      securityContext:
        fsGroup: 10001
        runAsGroup: 10001
        runAsNonRoot: true
        runAsUser: 10001
        seccompProfile:
          type: RuntimeDefault
      tolerations:
      - effect: NoSchedule
        key: example.com/dedicated
        operator: Equal
        value: brokers
      volumes:
      - configMap:
          name: orders-ca
        name: ca
      - name: proof
        secret:
          defaultMode: 288
          secretName: console-certificate
---
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/managed-by: sybline-operator
    app.kubernetes.io/name: sybline
    sybline.io/cluster: orders
  name: orders-console
  namespace: shop
  ownerReferences:
  - apiVersion: sybline.io/v1alpha1
    controller: true
    kind: SyblineCluster
    name: orders
    uid: 0b6e0c9e-0000-4000-8000-000000000000
spec:
  ports:
  - appProtocol: http
    name: http
    port: 8080
    protocol: TCP
    targetPort: http
  selector:
    app.kubernetes.io/name: sybline-console
    sybline.io/part-of: orders
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  labels:
    app.kubernetes.io/component: broker
    app.kubernetes.io/managed-by: sybline-operator
    app.kubernetes.io/name: sybline
    sybline.io/cluster: orders
  name: orders-console
  namespace: shop
  ownerReferences:
  - apiVersion: sybline.io/v1alpha1
    controller: true
    kind: SyblineCluster
    name: orders
    uid: 0b6e0c9e-0000-4000-8000-000000000000
spec:
  ingressClassName: nginx
  rules:
  - host: console.example.com
    http:
      paths:
      - backend:
          service:
            name: orders-console
            port:
              name: http
        path: /
        pathType: Prefix
  tls:
  - hosts:
    - console.example.com
    secretName: console-tls
---
apiVersion: cert-manager.io/v1
kind: Certificate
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
  commonName: orders.shop.svc
  dnsNames:
  - orders.shop.svc
  - orders.shop.svc.cluster.local
  - orders.shop
  - orders
  - orders-http.shop.svc
  - orders-http.shop.svc.cluster.local
  - orders-http.shop
  - orders-http
  - '*.orders-peers.shop.svc'
  - '*.orders-peers.shop.svc.cluster.local'
  - orders.example.com
  duration: 2592000s
  ipAddresses:
  - 192.0.2.7
  issuerRef:
    group: cert-manager.io
    kind: ClusterIssuer
    name: company
  privateKey:
    algorithm: ECDSA
    rotationPolicy: Always
    size: 256
  renewBefore: 864000s
  secretName: orders-issued
  secretTemplate:
    labels:
      app.kubernetes.io/component: broker
      app.kubernetes.io/managed-by: sybline-operator
      app.kubernetes.io/name: sybline
      sybline.io/cluster: orders
  uris:
  - sybline://shop.orders/peer
  usages:
  - digital signature
  - server auth
  - client auth
