replicas: 5
image: registry.example/sybline:1.2.3
imagePullPolicy: Always
imagePullSecrets:
  - name: registry
resources:
  requests: {cpu: 500m, memory: 1Gi, ephemeral-storage: 64Mi}
  limits: {memory: 1Gi}
storage:
  size: 100Gi
  className: fast
  retention: {onDelete: Delete, onScaleDown: Delete}
config:
  queues: {lease_s: 30}
  grpc: {drain_s: 120}
sessions:
  store: Redis
  realm: shop
  redis:
    mode: Sentinel
    addresses: ["rediss://sentinel-0.redis", "rediss://sentinel-1.redis:26380"]
    masterName: main
    username: sybline
    passwordSecretRef: {name: redis}
    sentinelUsername: watcher
    sentinelPasswordSecretRef: {name: redis, key: sentinel}
    caSecretRef: {name: redis-certificate}
    certificateSecretName: redis-certificate
service:
  type: LoadBalancer
  ipFamilyPolicy: PreferDualStack
  externalTrafficPolicy: Local
  loadBalancerSourceRanges: [192.0.2.5/24]
  annotations: {example.com/internal: "true"}
amqp: {enabled: true, virtualHost: shop, maxConnections: 2000}
scheduling:
  affinity:
    nodeAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        nodeSelectorTerms:
          - matchExpressions: [{key: example.com/pool, operator: In, values: [brokers]}]
  topologySpreadConstraints:
    - maxSkew: 1
      topologyKey: topology.kubernetes.io/zone
      whenUnsatisfiable: DoNotSchedule
      labelSelector: {matchLabels: {sybline.io/cluster: orders}}
  tolerations:
    - {key: example.com/dedicated, operator: Equal, value: brokers, effect: NoSchedule}
  nodeSelector: {kubernetes.io/arch: amd64}
  priorityClassName: messaging
podTemplate:
  labels: {team: shop}
  annotations: {example.com/owner: shop}
  env:
    - {name: TZ, value: Europe/Berlin}
  runtimeClassName: sandboxed
  volumes:
    - name: shipper
      configMap: {name: shipper}
  containers:
    - name: audit
      image: registry.example/audit:4
      ports: [{name: audit, containerPort: 9000}]
      resources: {limits: {memory: 64Mi}}
      securityContext: {runAsUser: 20000, capabilities: {add: [NET_BIND_SERVICE]}}
      volumeMounts: [{name: shipper, mountPath: /etc/shipper, readOnly: true}]
tls:
  mode: CertManager
  issuerRef: {name: company, kind: ClusterIssuer}
  clientAuth: Required
  extraNames: [orders.example.com, 192.0.2.7]
  duration: 720h
  renewBefore: 240h
restarts:
  policy: Approval
  windows:
    - {days: [Sat, Sun], start: "02:00", hours: 4, timeZone: Europe/Berlin}
monitoring:
  podMonitor: true
  labels: {release: prometheus}
  interval: 15s
console:
  enabled: true
  secretName: console-certificate
  ingress: {host: console.example.com, className: nginx, tlsSecretName: console-tls}
networkPolicy:
  clients:
    - podSelector: {matchLabels: {app: shop}}
  metrics:
    - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}
backup:
  s3: {url: "s3://backups/orders", endpoint: "https://s3.example", region: eu-1, secretName: s3, caSecretRef: {name: s3-ca}}
  schedule: "0 3 * * *"
  timeZone: Europe/Berlin
  certificateSecretName: backup-certificate
bootstrap:
  from: {backup: 20261125T030001Z-48211, clusterId: shop.old}
externalService: {loadBalancerClass: example.com/internal, rest: true}
