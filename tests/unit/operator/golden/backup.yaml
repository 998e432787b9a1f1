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
    \ /etc/sybline/peer/secret\ntls:\n  ca_file: /etc/sybline/tls/ca.crt\n  cert_file: /etc/sybline/tls/tls.crt\n  client_auth:\
    \ none\n  enabled: true\n  key_file: /etc/sybline/tls/tls.key\n"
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
        sybline.io/made-of: '{"definitions":"","extras":"c61c47c2979c7475","image":"sybline:0.1.0","resources":{},"scheduling":"44136fa355b3678a","settings":{"admin":{"password_file":"/etc/sybline/admin/password"},"member":{"bootstrap_seed_file":"/etc/sybline/seed/member","cluster_id":"shop.orders","data_dir":"/data/sybline","recovery_file":"/etc/sybline/recovery/order"},"peer":{"secret_file":"/etc/sybline/peer/secret"},"tls":{"ca_file":"/etc/sybline/tls/ca.crt","cert_file":"/etc/sybline/tls/tls.crt","client_auth":"none","enabled":true,"key_file":"/etc/sybline/tls/tls.key"}},"spec":"38d57cefd5b9fb04"}'
        sybline.io/template: 3679ec36f4c75c5c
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
        sybline.io/store: fa6952cc249a008b
        sybline.io/template: 108621134f54eba6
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
            kubectl.kubernetes.io/default-container: backup
          labels:
            app.kubernetes.io/component: backup
            app.kubernetes.io/managed-by: sybline-operator
            app.kubernetes.io/name: sybline-backup
            sybline.io/part-of: orders
        spec:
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
            - --user=$(ADMIN_USERNAME)
            - --password-file=/etc/sybline/admin/password
            - --ca=/etc/sybline/ca/ca.crt
            - --server-name=orders.shop.svc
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
              value: us-east-1
            - name: AWS_EC2_METADATA_DISABLED
              value: 'true'
            - name: no_grpc_proxy
              value: orders-peers.shop.svc
            image: sybline:0.1.0
            imagePullPolicy: IfNotPresent
            name: backup
            resources:
              requests:
                cpu: 50m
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
          enableServiceLinks: false
          restartPolicy: Never
          securityContext:
            fsGroup: 10001
            runAsGroup: 10001
            runAsNonRoot: true
            runAsUser: 10001
            seccompProfile:
              type: RuntimeDefault
          volumes:
          - name: admin
            secret:
              defaultMode: 288
              secretName: orders-admin
          - configMap:
              name: orders-ca
            name: ca
  schedule: '*/5 * * * *'
  startingDeadlineSeconds: 3600
  successfulJobsHistoryLimit: 1
  suspend: false
  timeZone: UTC
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  annotations:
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
      storage: 10Gi
---
apiVersion: batch/v1
kind: Job
metadata:
  annotations:
    sybline.io/template: 9f599d6d7785d9a8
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
        kubectl.kubernetes.io/default-container: restore
      labels:
        app.kubernetes.io/component: restore
        app.kubernetes.io/managed-by: sybline-operator
        app.kubernetes.io/name: sybline-restore
        sybline.io/part-of: orders
    spec:
      automountServiceAccountToken: false
      containers:
      - args:
        - restore
        - --from=s3://backups/orders
        - --backup=latest
        - --source-cluster=shop.orders
        - --if-none=empty
        - --voters=2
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
          value: us-east-1
        - name: AWS_EC2_METADATA_DISABLED
          value: 'true'
        image: sybline:0.1.0
        imagePullPolicy: IfNotPresent
        name: restore
        resources:
          requests:
            cpu: 50m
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
        - mountPath: /data
          name: data
      enableServiceLinks: false
      restartPolicy: Never
      securityContext:
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 10001
        runAsNonRoot: true
        runAsUser: 10001
        seccompProfile:
          type: RuntimeDefault
      volumes:
      - name: admin
        secret:
          defaultMode: 288
          secretName: orders-admin
      - name: peer
        secret:
          defaultMode: 288
          secretName: orders-peer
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
          app.kubernetes.io/name: sybline-backup
          sybline.io/part-of: orders
    ports:
    - port: 2221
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
