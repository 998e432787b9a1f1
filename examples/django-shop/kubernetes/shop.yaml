# The shop's broker, queues, user and workers. docs/tutorials/kubernetes.md builds the image and applies this file.
apiVersion: sybline.io/v1alpha1
kind: SyblineCluster
metadata:
  name: shop
spec:
  amqp:
    enabled: true
---
# The workers add the job defaults and the dead-letter queue shop-dlq. They declare the queue exports themselves.
apiVersion: sybline.io/v1alpha1
kind: SyblineQueue
metadata:
  name: shop
spec:
  cluster: {name: shop}
  type: classic        # as Celery declares it
---
# autoscaling.yaml needs a resource for each queue that it watches.
apiVersion: sybline.io/v1alpha1
kind: SyblineQueue
metadata:
  name: payments
spec:
  cluster: {name: shop}
  type: classic
---
# The user can neither delete nor purge the queues, and cannot read their dead letters.
apiVersion: sybline.io/v1alpha1
kind: SyblineUser
metadata:
  name: shop-worker
spec:
  cluster: {name: shop}
  celery: [shop, payments, exports]
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: shop-worker
spec:
  replicas: 2          # Remove this line if you apply autoscaling.yaml.
  minReadySeconds: 20  # An old worker stays until the new one has had time to connect.
  selector:
    matchLabels: &labels {app: shop-worker}
  template:
    metadata:
      labels: *labels
    spec:
      terminationGracePeriodSeconds: 240  # A stopping worker finishes its tasks, so this must exceed the longest one.
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext: {runAsNonRoot: true, fsGroup: 10001, seccompProfile: {type: RuntimeDefault}}
      initContainers:
        - &container
          name: migrate
          image: django-shop:0.12.0
          command: [flock, /database, django-admin, migrate, --run-syncdb]
          env:
            - name: AMQP_URL
              valueFrom: {secretKeyRef: {name: shop-worker, key: SYB_AMQP_URL}}
            - name: SYB_CA
              valueFrom: {secretKeyRef: {name: shop-worker, key: SYB_CA}}
            - {name: SHOP_DATABASE, value: /database/shop.db}
          volumeMounts:
            - {name: database, mountPath: /database}
            - {name: tmp, mountPath: /tmp}
          resources:
            requests: {cpu: 100m, memory: 256Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
      containers:
        - <<: *container
          name: worker
          # Every worker also schedules.
          command: [celery, --app=shop, worker, --beat, --concurrency=2, --loglevel=INFO]
      volumes:
        - name: database
          persistentVolumeClaim: {claimName: shop-database}
        - {name: tmp, emptyDir: {}}
      # Only for SQLite, whose users must share a node. With a database server, remove this and the claim.
      affinity:
        podAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: *labels}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: shop-database
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 1Gi}
