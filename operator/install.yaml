# The operator without Helm: kubectl apply --server-side -f operator/install.yaml
# To remove it, use the selector. Without the selector, every SyblineCluster of every namespace is deleted, too.
#   kubectl delete -f operator/install.yaml -l app.kubernetes.io/name=sybline-operator
# Generated from charts/sybline-operator by `make manifest`.
apiVersion: v1
kind: Namespace
metadata:
  name: sybline-system
  labels:
    pod-security.kubernetes.io/enforce: restricted
---
# Source: sybline-operator/templates/network.yaml
# Only Prometheus and KEDA need to reach the operator. NetworkPolicies do not apply to the kubelet's probes.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: sybline-operator
  namespace: "sybline-system"
  labels:
    app.kubernetes.io/name: sybline-operator
    app.kubernetes.io/instance: sybline-operator
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: kubectl
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: sybline-operator
      app.kubernetes.io/instance: sybline-operator
  policyTypes: [Ingress]
  ingress:
    - ports:
        - {protocol: TCP, port: 8080}
    - ports:
        - {protocol: TCP, port: 9090}
      from:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: keda

---
# Source: sybline-operator/templates/deployment.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: sybline-operator
  namespace: "sybline-system"
  labels:
    app.kubernetes.io/name: sybline-operator
    app.kubernetes.io/instance: sybline-operator
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: kubectl
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: sybline-operator
      app.kubernetes.io/instance: sybline-operator

---
# Source: sybline-operator/templates/rbac.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: sybline-operator
  namespace: "sybline-system"
  labels:
    app.kubernetes.io/name: sybline-operator
    app.kubernetes.io/instance: sybline-operator
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: kubectl
---
# Source: sybline-operator/templates/crd.yaml
# The definition of SyblineCluster. The API server rejects a resource that breaks the schema or a rule in this file. The
# operator checks the rest, and reports problems in the condition SpecValid.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: syblineclusters.sybline.io
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: sybline.io
  scope: Namespaced
  names:
    kind: SyblineCluster
    listKind: SyblineClusterList
    plural: syblineclusters
    singular: syblinecluster
    shortNames: [syb]
  versions:
    - name: v1alpha1
      served: true
      storage: true
      subresources:
        status: {}
        scale:
          specReplicasPath: .spec.replicas
          statusReplicasPath: .status.replicas
          labelSelectorPath: .status.selector
      additionalPrinterColumns:
        - {name: Members, type: integer, jsonPath: .spec.replicas}
        - {name: Ready, type: integer, jsonPath: .status.readyReplicas}
        - {name: Available, type: string, jsonPath: '.status.conditions[?(@.type=="Available")].status'}
        - {name: Leader, type: string, jsonPath: .status.leader}
        - {name: Tolerates, type: string, jsonPath: .status.tolerates.summary}
        - {name: Observed, type: date, jsonPath: .status.observedAt}
        - {name: Status, type: string, jsonPath: .status.phase}
        - {name: Last backup, type: date, jsonPath: .status.backup.lastSuccess.time, priority: 1}
        - {name: Restart, type: string, jsonPath: .status.pendingRestart.cause, priority: 1}
        - {name: Certificate until, type: string, jsonPath: .status.tls.notAfter, priority: 1}
        - {name: Image, type: string, jsonPath: .status.image, priority: 1}
        - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
      schema:
        openAPIV3Schema:
          description: A replicated Sybline broker.
          type: object
          required: [spec]
          x-kubernetes-validations:
            - rule: self.metadata.name.matches('^[a-z]([-a-z0-9]{0,50}[a-z0-9])?$')
              message: a cluster's name has at most 52 characters, lower case letters, digits and "-", and begins with a letter; its pods and Services are named after it
            # This rule is at the top because it needs the status: a size that the disks never got may be reverted.
            - rule: >-
                !isQuantity(self.spec.storage.size) || !isQuantity(oldSelf.spec.storage.size)
                || quantity(self.spec.storage.size).compareTo(quantity(oldSelf.spec.storage.size)) >= 0
                || (has(self.status) && has(self.status.storageSize) && isQuantity(self.status.storageSize)
                && quantity(self.spec.storage.size).compareTo(quantity(self.status.storageSize)) >= 0)
              message: storage.size never shrinks below what the disks have, see status.storageSize; for smaller disks, delete the resource and its claims, which deletes the messages, then apply it again
          properties:
            spec:
              description: >-
                Desired state of the cluster. Every field has a default, so an empty spec creates three members with
                TLS.
              type: object
              x-kubernetes-validations:
                - rule: self.replicas % 2 == 1 || self.allowEvenReplicas
                  message: an even number of members tolerates no more failures than one less; set allowEvenReplicas to have it all the same
                - rule: (self.tls.mode == 'Disabled') == (oldSelf.tls.mode == 'Disabled')
                  message: TLS cannot be switched on or off later, because members could not talk to each other meanwhile
                - rule: has(self.storage.className) == has(oldSelf.storage.className) && (!has(self.storage.className) || self.storage.className == oldSelf.storage.className)
                  message: storage.className cannot be changed; for another class, delete the resource and its claims, which deletes the messages, then apply it again
              properties:
                replicas:
                  description: Number of members. Three members tolerate the loss of one, five members the loss of two.
                  type: integer
                  minimum: 1
                  maximum: 31
                  default: 3
                allowEvenReplicas:
                  description: >-
                    Allows an even number of members, which tolerates no more failures than the odd number below it.
                  type: boolean
                  default: false
                image:
                  description: Broker image. Defaults to the operator's brokerImage.
                  type: string
                  default: ""
                imagePullPolicy:
                  description: Pull policy of the broker image.
                  type: string
                  enum: [Always, IfNotPresent, Never]
                  default: IfNotPresent
                imagePullSecrets:
                  description: Secrets in this namespace for pulling the image.
                  type: array
                  maxItems: 16
                  items:
                    type: object
                    required: [name]
                    properties:
                      name: {type: string, description: Name of the Secret., minLength: 1, maxLength: 253}
                commonMetadata:
                  description: >-
                    Labels and annotations of every object that the operator creates for this cluster, including pods,
                    claims and Secrets. A change restarts no member. More specific fields, such as podTemplate.labels,
                    override them.
                  type: object
                  properties:
                    labels:
                      description: Labels of every object. The operator's own labels cannot be replaced.
                      type: object
                      maxProperties: 64
                      additionalProperties: {type: string, maxLength: 63, pattern: "^([A-Za-z0-9]([-A-Za-z0-9_.]*[A-Za-z0-9])?)?$"}
                      x-kubernetes-validations: &own
                        - rule: self.all(key, !key.startsWith('sybline.io/'))
                          message: names that begin with sybline.io/ are the operator's
                    annotations:
                      description: Annotations of every object.
                      type: object
                      maxProperties: 64
                      additionalProperties: {type: string}
                      x-kubernetes-validations: *own
                resources:
                  description: >-
                    Compute resources of each member. Messages are stored on disk, so little memory is needed. Defaults
                    to requests of 100m CPU and 128Mi memory, where the namespace's LimitRange allows them. A memory
                    limit should be at least 256Mi.
                  type: object
                  properties: &resources
                    requests: &quantities
                      description: Resource requests, such as cpu, memory or ephemeral-storage.
                      type: object
                      maxProperties: 16
                      additionalProperties:
                        x-kubernetes-int-or-string: true
                        anyOf: [{type: integer}, {type: string}]
                        pattern: ^[0-9]+(\.[0-9]+)?(m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                    limits:
                      <<: *quantities
                      description: >-
                        Resource limits. A container that exceeds its memory limit is killed. A CPU limit may make a
                        member miss elections.
                storage:
                  description: Persistent volume of each member.
                  type: object
                  default: {}
                  properties:
                    size:
                      description: Size of each volume. It can grow, but cannot be set below status.storageSize.
                      type: string
                      default: 10Gi
                      maxLength: 32
                      x-kubernetes-validations:
                        - rule: isQuantity(self) && quantity(self).isGreaterThan(quantity('0'))
                          message: a size is a quantity such as 10Gi
                    className:
                      description: StorageClass of the volumes. Immutable. Defaults to the default StorageClass.
                      type: string
                    retention:
                      description: >-
                        Retention policy of the volume claims. They are retained by default, because they hold the
                        messages.
                      type: object
                      default: {}
                      properties:
                        onDelete:
                          description: >-
                            What happens to the claims when the resource is deleted. With Retain, a new resource of the
                            same name reuses them.
                          type: string
                          enum: [Retain, Delete]
                          default: Retain
                        onScaleDown:
                          description: What happens to the claim of a member that is removed by scaling down.
                          type: string
                          enum: [Retain, Delete]
                          default: Retain
                config:
                  description: >-
                    Broker configuration (docs/configuration.md), except for the settings that the operator manages.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                definitions:
                  description: >-
                    A definitions file that declares queues, roles, users and settings. All keys of the ConfigMap and
                    the Secret are mounted in one directory. A change triggers a rolling restart, and the next leader
                    applies the file. Nothing is deleted.
                  type: object
                  x-kubernetes-validations:
                    - rule: has(self.configMapName) || has(self.secretName)
                      message: definitions.configMapName or definitions.secretName says where the file is
                  properties:
                    configMapName: {type: string, description: Name of a ConfigMap in this namespace., minLength: 1, maxLength: 253}
                    secretName:
                      description: >-
                        Name of a Secret in this namespace. It holds the passwords of new users, each in the key that
                        password_file names, or the file itself if that contains password hashes. The ConfigMap wins if
                        both have the same key.
                      type: string
                      minLength: 1
                      maxLength: 253
                    key:
                      description: Key that holds the definitions file.
                      type: string
                      default: definitions.yaml
                      maxLength: 253
                      pattern: "^[A-Za-z0-9._-]+$"
                pepperSecretRef:
                  description: >-
                    Secret in this namespace that holds the pepper, a secret key for all password hashes (SALT in the
                    original Sybline). Members do not start with a different pepper than the stored passwords use.
                    Defaults to no pepper.
                  type: object
                  required: [name]
                  properties:
                    name: {type: string, description: Name of the Secret., minLength: 1, maxLength: 253}
                    key: {type: string, description: Key of the pepper in the Secret., default: pepper, minLength: 1, maxLength: 253}
                sessions:
                  description: Session store. See docs/operations/redis.md.
                  type: object
                  default: {store: Log}  # the rules below need it
                  x-kubernetes-validations:
                    - rule: self.store != 'Redis' || has(self.redis)
                      message: with the store Redis, sessions.redis.addresses says where it is
                    - rule: self.store != 'Redis' || has(self.realm)
                      message: with the store Redis, choose a sessions.realm; clusters with the same realm accept each other's logins
                  properties:
                    store:
                      description: >-
                        Log stores sessions in the replicated log, and Redis in Redis. A change triggers a rolling
                        restart, and clients log in again.
                      type: string
                      enum: [Log, Redis]
                      default: Log
                    realm:
                      description: Clusters with the same Redis and the same realm accept each other's logins, so a user name must mean the same user in all of them.
                      type: string
                      maxLength: 128
                      pattern: ^[A-Za-z0-9._:-]+$
                    redis:
                      description: Connection to Redis. The Secrets must be in this namespace.
                      type: object
                      required: [addresses]
                      x-kubernetes-validations:
                        - rule: size(self.addresses) == 1 || self.mode != 'Single'
                          message: sessions.redis.addresses has several addresses, so sessions.redis.mode is Sentinel or Cluster
                        - rule: has(self.masterName) == (self.mode == 'Sentinel')
                          message: sessions.redis.masterName is needed with the mode Sentinel, and only there
                        - rule: "self.addresses.all(each, each.startsWith('rediss://')) || !(has(self.caSecretRef) || has(self.certificateSecretName))"
                          message: certificates are used only with TLS, so each of sessions.redis.addresses must begin with rediss://
                      properties:
                        mode:
                          description: >-
                            Redis topology, which is Single (one server), Sentinel or Cluster (Redis Cluster).
                          type: string
                          enum: [Single, Sentinel, Cluster]
                          default: Single
                        addresses:
                          description: >-
                            The server, the Sentinels, or some nodes of the Redis Cluster: host[:port], or rediss://host[:port] for
                            TLS. A number after the port chooses a database, as in redis://host:6379/2.
                          type: array
                          minItems: 1
                          maxItems: 32
                          items:
                            type: string
                            minLength: 1
                            maxLength: 300
                            x-kubernetes-validations:
                              - rule: self.matches('^(rediss?://)?[^/@, ]+(/[0-9]+)?$')
                                message: an address is host[:port], or rediss://host[:port] for TLS, without user and password
                        masterName: {type: string, description: Master name that the Sentinels monitor., maxLength: 128, pattern: "^[!-~]+$"}
                        username: {type: string, description: Redis ACL user. Defaults to the default user., maxLength: 128, pattern: "^[!-~]+$"}
                        passwordSecretRef: &password
                          description: Secret with the Redis password. Defaults to no password.
                          type: object
                          required: [name]
                          properties:
                            name: {type: string, description: Name of the Secret., minLength: 1, maxLength: 253}
                            key: {type: string, description: Key of the password in the Secret., default: password, minLength: 1, maxLength: 253}
                        sentinelUsername: {type: string, description: Sentinel ACL user. Defaults to the default user., maxLength: 128, pattern: "^[!-~]+$"}
                        sentinelPasswordSecretRef:
                          <<: *password
                          description: Secret with the Sentinel password. Defaults to no password.
                        caSecretRef:
                          description: >-
                            Secret with the CAs that verify the Redis certificate. Defaults to the CAs in the broker
                            image.
                          type: object
                          required: [name]
                          properties:
                            name: {type: string, description: Name of the Secret., minLength: 1, maxLength: 253}
                            key: {type: string, description: Key of the CAs in the Secret., default: ca.crt, minLength: 1, maxLength: 253}
                        certificateSecretName:
                          description: >-
                            Secret with the client certificate that members present to Redis, in tls.crt and tls.key.
                            Defaults to none.
                          type: string
                          minLength: 1
                          maxLength: 253
                service:
                  description: The Service that clients connect to.
                  type: object
                  default: {}
                  x-kubernetes-validations:
                    - rule: "!has(self.externalTrafficPolicy) || self.type != 'ClusterIP'"
                      message: service.externalTrafficPolicy is only for the types NodePort and LoadBalancer
                    - rule: "!has(self.loadBalancerSourceRanges) || size(self.loadBalancerSourceRanges) == 0 || self.type == 'LoadBalancer'"
                      message: service.loadBalancerSourceRanges is only for the type LoadBalancer
                  properties:
                    type:
                      description: Type of the Service. ClusterIP is reachable only inside Kubernetes.
                      type: string
                      enum: [ClusterIP, NodePort, LoadBalancer]
                      default: ClusterIP
                    ipFamilyPolicy:
                      description: >-
                        With PreferDualStack, the Service gets an IPv4 and an IPv6 address where both are available.
                        Defaults to the primary address family.
                      type: string
                      enum: [SingleStack, PreferDualStack, RequireDualStack]
                    externalTrafficPolicy:
                      description: >-
                        Local preserves client addresses, which networkPolicy.clients needs for external clients, but
                        only nodes with a member accept connections. With Cluster, the default, members see a node's
                        address. Only for NodePort and LoadBalancer.
                      type: string
                      enum: [Cluster, Local]
                    loadBalancerSourceRanges:
                      description: >-
                        CIDR ranges that may connect, such as 192.0.2.0/24, if the load balancer supports this. Defaults
                        to all. Only for LoadBalancer.
                      type: array
                      maxItems: 64
                      items: {type: string, minLength: 1, maxLength: 64}
                    rest:
                      description: >-
                        Adds the REST port, 7879, to the Service. Defaults to true for ClusterIP, and to false
                        otherwise.
                      type: boolean
                    annotations: &annotations
                      description: Annotations of the Service, such as those for a load balancer.
                      type: object
                      maxProperties: 64
                      additionalProperties: {type: string}
                      x-kubernetes-validations: *own
                amqp:
                  description: >-
                    The AMQP 0-9-1 listener, for RabbitMQ clients. It needs Sybline 0.3.0 or newer. A change triggers a
                    rolling restart.
                  type: object
                  properties:
                    enabled:
                      description: >-
                        Serves AMQP on port 5671, or on 5672 if TLS is disabled. Adds the port to the Services and the
                        NetworkPolicy, and SYB_AMQP_URL to the Secret of each SyblineUser.
                      type: boolean
                      default: false
                    virtualHost:
                      description: Name of the only virtual host.
                      type: string
                      pattern: '^[!-~]{1,255}$'
                      default: /
                    maxConnections:
                      description: Maximum open AMQP connections of each member. Defaults to 10000.
                      type: integer
                      minimum: 1
                      maximum: 50000
                management:
                  description: >-
                    RabbitMQ's management HTTP API, for its monitors and autoscalers. Members of a release before 0.4.0
                    ignore it. A change triggers a rolling restart.
                  type: object
                  properties:
                    enabled:
                      description: >-
                        Serves it on port 15671, or on 15672 if TLS is disabled. Adds the port to the NetworkPolicy, and
                        to each Service that has the REST port.
                      type: boolean
                      default: false
                scheduling:
                  description: Scheduling constraints of the members, as in a pod spec.
                  type: object
                  properties:
                    affinity:
                      description: Node and pod affinity.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    topologySpreadConstraints:
                      description: >-
                        By default, members are spread over zones and nodes where possible. An empty list disables this,
                        and also the Degraded condition for members that share a node.
                      type: array
                      maxItems: 16
                      items: {type: object, x-kubernetes-preserve-unknown-fields: true}
                    tolerations:
                      description: Tolerations of the pods.
                      type: array
                      maxItems: 64
                      items: {type: object, x-kubernetes-preserve-unknown-fields: true}
                    nodeSelector:
                      description: Labels that a node must have.
                      type: object
                      maxProperties: 64
                      additionalProperties: {type: string}
                    priorityClassName:
                      description: PriorityClass of the pods, which decides the eviction order under node pressure.
                      type: string
                      maxLength: 253
                podTemplate:
                  description: Additions to each pod. Additions that could endanger a member are rejected.
                  type: object
                  default: {}
                  properties:
                    labels: &pod-labels
                      description: Labels of each pod. The operator's own labels cannot be replaced.
                      type: object
                      maxProperties: 64
                      additionalProperties: {type: string}
                      x-kubernetes-validations: *own
                    annotations:
                      <<: *annotations
                      description: Annotations of each pod.
                    env: &env
                      description: >-
                        Environment variables of the broker container, such as a proxy or a time zone. Broker settings
                        are rejected here; use spec.config.
                      type: array
                      maxItems: 64
                      items:
                        type: object
                        required: [name]
                        x-kubernetes-preserve-unknown-fields: true
                        properties:
                          name: {type: string, description: Name of the variable., minLength: 1, maxLength: 253}
                        x-kubernetes-validations:
                          - rule: "!self.name.startsWith('SYBLINE_') && !self.name.startsWith('PYTHON')"
                            message: variables that begin with SYBLINE_ or PYTHON are the operator's; use spec.config
                          - rule: >-
                              !(self.name in ['ADDRESSES', 'APPEND_TIMEOUT', 'BATCH_LIMIT', 'CACHE_LIMIT', 'CLUSTER_SECRET',
                              'CLUSTER_SECRET_FILE', 'DATA_DIR', 'ELECTION_TIMEOUT', 'HEADLESS_SERVICE',
                              'HEARTBEAT_TIMEOUT', 'HOSTNAME', 'HOST_IP', 'K8S_AUTO', 'LEADER_LEASE_TIMEOUT',
                              'LISTEN_HOST', 'NODES', 'NODE_TTL', 'PROM_PORT', 'RAFT_BATCH_LIMIT', 'RAFT_NODE_ID',
                              'RAFT_PORT', 'RAFT_VOL_DIR', 'REDIS_DATABASE', 'REDIS_IP', 'REDIS_MODE',
                              'REDIS_PASSWORD', 'REDIS_PASSWORD_FILE', 'REDIS_PREFIX', 'REDIS_TLS',
                              'REDIS_USERNAME', 'REPLICA_COUNT', 'SALT', 'SALT_FILE', 'SERVER_PORT',
                              'SNAPSHOT_RETENTION_COUNT', 'SNAPSHOT_THRESHOLD', 'STATEFULSET_NAME',
                              'STREAM_BUILD_ATTEMPTS', 'STREAM_BUILD_TIMEOUT', 'TLS_CERT_DIR', 'TLS_CLIENT_AUTH',
                              'TLS_ENABLED', 'TLS_VERIFY_SKIP', 'TOKEN_DURATION'])
                            message: the broker reads this variable as a setting; use spec.config
                    containers:
                      description: >-
                        Sidecar containers, such as a log shipper. They run with the broker's restrictions, and cannot
                        mount its volume or Secrets.
                      type: array
                      maxItems: 8
                      items:
                        type: object
                        required: [name, image]
                        x-kubernetes-preserve-unknown-fields: true
                        properties:
                          name: {type: string, description: Name of the container., minLength: 1, maxLength: 63}
                          image: {type: string, description: Image of the container., minLength: 1, maxLength: 500}
                          resources:
                            description: Resources of the container.
                            type: object
                            properties: *resources
                          ports:
                            description: >-
                              Ports of the container. The NetworkPolicy opens them to the peers that may reach the
                              client or metrics ports.
                            type: array
                            maxItems: 16
                            items:
                              type: object
                              required: [containerPort]
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                name: {type: string, description: Name of the port., maxLength: 15}
                                containerPort: {type: integer, description: Number of the port., minimum: 1, maximum: 65535}
                                hostPort: {type: integer, description: Not allowed., format: int32}
                              x-kubernetes-validations:
                                - rule: "!has(self.hostPort) || self.hostPort == 0"
                                  message: a container beside the broker may not take a port of the node
                                - rule: "!(self.containerPort in [2221, 7878, 1111]) && (!has(self.name) || !(self.name in ['grpc', 'http', 'peer']))"
                                  message: this port is the broker's
                          volumeMounts:
                            description: Mounts of volumes from podTemplate.volumes. Other volumes are rejected.
                            type: array
                            maxItems: 32
                            items:
                              type: object
                              required: [name, mountPath]
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                name: {type: string, description: Name of the volume., minLength: 1, maxLength: 63}
                                mountPath: {type: string, description: Path of the volume in the container., minLength: 1, maxLength: 1024}
                              x-kubernetes-validations:
                                - rule: "!(self.name in ['data', 'config', 'peer', 'admin', 'seed', 'recovery', 'tls', 'tmp'])"
                                  message: this volume is the operator's
                          securityContext:
                            description: Further restrictions of the container. Values that add privileges are rejected.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              privileged: {type: boolean, description: Must not be true.}
                              allowPrivilegeEscalation: {type: boolean, description: Must not be true.}
                              runAsNonRoot: {type: boolean, description: Must not be false.}
                              runAsUser: {type: integer, description: Any user except 0., format: int64}
                              readOnlyRootFilesystem: {type: boolean, description: Must not be false. Mount an emptyDir where the container writes.}
                              procMount: {type: string, description: Must be Default., maxLength: 32}
                              seccompProfile:
                                description: The seccomp profile. Unconfined is rejected.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  type: {type: string, description: RuntimeDefault or Localhost., maxLength: 32}
                              capabilities:
                                description: Linux capabilities, as for a pod. Only NET_BIND_SERVICE may be added.
                                type: object
                                properties:
                                  add: &capabilities
                                    description: Capabilities to add. By default the container has none.
                                    type: array
                                    maxItems: 8
                                    items: {type: string, maxLength: 32}
                                  drop:
                                    <<: *capabilities
                                    description: Capabilities to drop. All are dropped in any case.
                            x-kubernetes-validations:
                              - rule: >-
                                  (!has(self.privileged) || !self.privileged)
                                  && (!has(self.allowPrivilegeEscalation) || !self.allowPrivilegeEscalation)
                                  && (!has(self.runAsNonRoot) || self.runAsNonRoot)
                                  && (!has(self.runAsUser) || self.runAsUser != 0)
                                  && (!has(self.procMount) || self.procMount == 'Default')
                                  && (!has(self.seccompProfile) || !has(self.seccompProfile.type) || self.seccompProfile.type != 'Unconfined')
                                  && (!has(self.capabilities) || !has(self.capabilities.add)
                                  || self.capabilities.add.all(name, name == 'NET_BIND_SERVICE'))
                                message: a container beside the broker may not have more rights than the restricted pod security standard gives
                              - rule: "!has(self.readOnlyRootFilesystem) || self.readOnlyRootFilesystem"
                                message: a container beside the broker has a read-only root file system, as the broker has; mount an emptyDir where it writes
                        x-kubernetes-validations:
                          - rule: self.name != 'broker'
                            message: the container broker is the operator's
                    volumes:
                      description: >-
                        Volumes for the sidecars. They cannot replace the members' own volumes, or use hostPath.
                      type: array
                      maxItems: 16
                      items:
                        type: object
                        required: [name]
                        x-kubernetes-preserve-unknown-fields: true
                        properties:
                          name: {type: string, description: Name of the volume., minLength: 1, maxLength: 63}
                          hostPath:
                            description: Not allowed.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                        x-kubernetes-validations:
                          - rule: "!(self.name in ['data', 'config', 'peer', 'admin', 'seed', 'recovery', 'tls', 'tmp'])"
                            message: this volume is the operator's
                          - rule: "!has(self.hostPath)"
                            message: a volume may not be a directory of the node
                    runtimeClassName:
                      description: A RuntimeClass for the pods.
                      type: string
                      maxLength: 253
                tls:
                  description: TLS for all listeners. Certificates are renewed and rotated without a restart.
                  type: object
                  default: {mode: SelfSigned, duration: 2160h, renewBefore: 720h, caDuration: 87600h}  # the rules below need them
                  properties:
                    mode:
                      description: >-
                        Source of the certificates. SelfSigned uses the operator's own CA, CertManager uses issuerRef,
                        and Secret uses secretName. Disabled turns TLS off. TLS cannot be enabled or disabled later.
                      type: string
                      enum: [SelfSigned, CertManager, Secret, Disabled]
                      default: SelfSigned
                    issuerRef:
                      description: The issuer of cert-manager that signs the certificates.
                      type: object
                      required: [name]
                      properties:
                        name: {type: string, description: Name of the issuer., minLength: 1, maxLength: 253}
                        kind: {type: string, description: "Issuer, ClusterIssuer, or a kind of another group.", default: Issuer, maxLength: 63}
                        group: {type: string, description: API group of the kind., default: cert-manager.io, maxLength: 253}
                    secretName:
                      description: A Secret with tls.crt, tls.key and ca.crt. The certificate needs the names that docs/operations/certificates.md lists.
                      type: string
                      minLength: 1
                      maxLength: 253
                    clientAuth:
                      description: With Required, every client needs a certificate of the same CA.
                      type: string
                      enum: [Required, None]
                      default: None
                    extraNames:
                      description: Additional host names or addresses, without ports, at which clients reach the Service.
                      type: array
                      maxItems: 32
                      items: {type: string, minLength: 1, maxLength: 253, pattern: "^((\\*\\.)?[A-Za-z0-9_]([A-Za-z0-9_-]*[A-Za-z0-9])?(\\.[A-Za-z0-9_]([A-Za-z0-9_-]*[A-Za-z0-9])?)*|([0-9A-Fa-f]{1,4}:){7}[0-9A-Fa-f]{1,4}|([0-9A-Fa-f]{1,4}:){6}[0-9]{1,3}(\\.[0-9]{1,3}){3}|([0-9A-Fa-f]{1,4}(:[0-9A-Fa-f]{1,4}){0,6})?::([0-9A-Fa-f]{1,4}:){0,6}([0-9A-Fa-f]{1,4}|[0-9]{1,3}(\\.[0-9]{1,3}){3})?)$"}
                    duration:
                      description: How long a certificate is valid, as in 2160h.
                      type: string
                      pattern: ^[0-9]{1,6}(h|m|s)$
                      default: 2160h
                    renewBefore:
                      description: How long before expiry a certificate is renewed; at least 5m.
                      type: string
                      pattern: ^[0-9]{1,6}(h|m|s)$
                      default: 720h
                    caDuration:
                      description: How long a CA of the operator is valid. The operator replaces it in two phases, before a certificate could be valid for longer than the CA.
                      type: string
                      pattern: ^[0-9]{1,6}(h|m|s)$
                      default: 87600h
                    rotateCA:
                      description: Set a new value to rotate the CA. Only with SelfSigned.
                      type: string
                      maxLength: 63
                  x-kubernetes-validations:
                    - rule: self.mode != 'CertManager' || has(self.issuerRef)
                      message: the mode CertManager needs tls.issuerRef
                    - rule: self.mode != 'Secret' || has(self.secretName)
                      message: the mode Secret needs tls.secretName
                    - rule: self.mode == 'CertManager' || !has(self.issuerRef)
                      message: tls.issuerRef is only for the mode CertManager
                    - rule: self.mode == 'Secret' || !has(self.secretName)
                      message: tls.secretName is only for the mode Secret
                    - rule: duration(self.renewBefore) < duration(self.duration)
                      message: tls.renewBefore must be less than tls.duration
                    - rule: duration(self.renewBefore) >= duration('5m')
                      message: tls.renewBefore must be at least 5m, because members and clients need some minutes to get a new certificate
                    - rule: duration(self.duration) < duration(self.caDuration)
                      message: tls.duration must be less than tls.caDuration
                restarts:
                  description: >-
                    When rolling restarts may run. Restarts caused by an operator upgrade always wait for an approval or
                    a maintenance window.
                  type: object
                  default: {}
                  properties:
                    policy:
                      description: >-
                        With Automatic, a spec change restarts members at once, or in the next window if windows are
                        set. With Approval, the restart waits for the annotation sybline.io/approve-restart, or for a
                        window.
                      type: string
                      enum: [Automatic, Approval]
                      default: Automatic
                    windows:
                      description: >-
                        Weekly maintenance windows for pending restarts. Members that remain when a window closes wait
                        for the next one, or for an approval.
                      type: array
                      maxItems: 16
                      items:
                        type: object
                        required: [start, hours]
                        properties:
                          days:
                            description: Days on which the window opens. Defaults to every day.
                            type: array
                            maxItems: 7
                            items: {type: string, enum: [Mon, Tue, Wed, Thu, Fri, Sat, Sun]}
                          start: {type: string, description: "Local time at which the window opens, such as 02:30.", pattern: '^([01][0-9]|2[0-3]):[0-5][0-9]$'}
                          hours: {type: integer, description: Length of the window in hours., minimum: 1, maximum: 24}
                          timeZone: {type: string, description: "Time zone of start, such as Europe/Berlin. Defaults to UTC.", maxLength: 63}
                monitoring:
                  description: Settings for the Prometheus operator.
                  type: object
                  default: {}
                  properties:
                    podMonitor:
                      description: Creates a PodMonitor. The Monitored condition reports if its CRD is missing.
                      type: boolean
                      default: false
                    secretName:
                      description: A Secret with the certificate that Prometheus presents to members, as tls.crt and tls.key. Members must trust its CA. Needed with config.metrics.require_client_cert.
                      type: string
                      minLength: 1
                      maxLength: 253
                    labels:
                      description: Labels of the PodMonitor, by which Prometheus selects it.
                      type: object
                      maxProperties: 64
                      additionalProperties: {type: string}
                      x-kubernetes-validations: *own
                    interval:
                      description: Scrape interval.
                      type: string
                      pattern: '^[1-9][0-9]{0,3}(s|m)$'
                      default: 30s
                console:
                  description: The web console. It is stateless, and may restart at any time.
                  type: object
                  default: {}
                  properties:
                    enabled:
                      description: Deploys the console. Reach it with `kubectl port-forward svc/<name>-console 8080`.
                      type: boolean
                      default: false
                    secretName:
                      description: >-
                        Secret with the client certificate that the console presents to members, in tls.crt and tls.key.
                        Required if tls.clientAuth is Required.
                      type: string
                      minLength: 1
                      maxLength: 253
                    resources:
                      description: Compute resources of the console. Defaults to requests of 20m CPU and 64Mi memory.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    ingress:
                      description: An Ingress for browsers outside of the cluster.
                      type: object
                      default: {}
                      properties:
                        host: {type: string, description: "Host name, such as console.example.com. Without it, no Ingress is created.", minLength: 1, maxLength: 253}
                        path: {type: string, description: "Path prefix of the console, such as /sybline. The controller need not strip it. Defaults to /.", pattern: "^(/[A-Za-z0-9_~-][A-Za-z0-9._~-]*)*/?$", minLength: 1, maxLength: 253}
                        https: {type: boolean, description: Accepts logins over HTTPS only. Set it if the certificate comes from an annotation or a load balancer; tlsSecretName implies it.}
                        className: {type: string, description: IngressClass. Defaults to the default class., minLength: 1, maxLength: 253}
                        tlsSecretName: {type: string, description: Secret with the certificate for the host. The console then accepts logins over HTTPS only., minLength: 1, maxLength: 253}
                        annotations:
                          description: Annotations of the Ingress, for its controller.
                          type: object
                          maxProperties: 64
                          additionalProperties: {type: string}
                networkPolicy:
                  description: Restricts who may connect to the members. Members and the operator are always allowed.
                  type: object
                  default: {}
                  properties:
                    enabled:
                      description: >-
                        Creates a NetworkPolicy. Without it, every pod can reach every port, including the peer port.
                      type: boolean
                      default: true
                    clients: &peers
                      description: >-
                        NetworkPolicy peers that may reach the gRPC, REST, AMQP and management ports. If absent, all are
                        allowed; an empty list allows none.
                      type: array
                      maxItems: 32
                      items:
                        type: object
                        properties:
                          podSelector: &selector
                            description: Pods with these labels, in this namespace or in the namespaces of namespaceSelector. An empty selector means all pods.
                            type: object
                            properties:
                              matchLabels:
                                description: Labels with these values.
                                type: object
                                maxProperties: 64
                                additionalProperties: {type: string}
                              matchExpressions:
                                description: Conditions on labels, all of which must be true.
                                type: array
                                maxItems: 16
                                items:
                                  type: object
                                  required: [key, operator]
                                  properties:
                                    key: {type: string, description: Key of the label., minLength: 1, maxLength: 317}
                                    operator: {type: string, description: Relation of the label to the values., enum: [In, NotIn, Exists, DoesNotExist]}
                                    values:
                                      description: The values to compare with, for In and NotIn.
                                      type: array
                                      maxItems: 64
                                      items: {type: string, maxLength: 63}
                          namespaceSelector:
                            <<: *selector
                            description: Namespaces with these labels. An empty selector means all namespaces.
                          ipBlock:
                            description: Addresses outside of Kubernetes.
                            type: object
                            required: [cidr]
                            properties:
                              cidr: {type: string, description: "A range of addresses, such as 192.0.2.0/24.", minLength: 1, maxLength: 64}
                              except:
                                description: Parts of cidr that may not connect.
                                type: array
                                maxItems: 16
                                items: {type: string, maxLength: 64}
                        x-kubernetes-validations:
                          - rule: has(self.ipBlock) != (has(self.podSelector) || has(self.namespaceSelector))
                            message: a peer is either an ipBlock, or has a podSelector or a namespaceSelector
                    metrics:
                      <<: *peers
                      description: >-
                        NetworkPolicy peers that may scrape the metrics. If absent, all are allowed; an empty list
                        allows none. The metrics port also serves REST if clients is absent or includes all of these
                        peers.
                tenants:
                  description: >-
                    Other namespaces whose SyblineQueues and SyblineUsers this cluster accepts. A namespace may have
                    several entries. A change restarts no member.
                  type: array
                  maxItems: 1000
                  items:
                    type: object
                    required: [namespace, prefix]
                    properties:
                      namespace:
                        description: Name of the namespace.
                        type: string
                        maxLength: 63
                        pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                      prefix:
                        description: >-
                          Its queues, routing keys and permissions must begin with this text. End it with a separator,
                          as in "shop.", because "shop" also matches "shopping". An empty prefix allows every name.
                        type: string
                        maxLength: 128
                        pattern: ^[^,*\s]*$
                backup:
                  description: >-
                    Online backups to S3, on a schedule and for each SyblineBackup. Changing it restarts no member.
                  type: object
                  required: [s3]
                  properties:
                    s3: &s3
                      description: Where backups are stored.
                      type: object
                      required: [url]
                      x-kubernetes-validations:
                        - rule: has(self.secretName) || has(self.serviceAccountName)
                          message: name the credentials in secretName, or a ServiceAccount with a role in serviceAccountName
                      properties:
                        url: {type: string, maxLength: 512, pattern: '^s3://[A-Za-z0-9][A-Za-z0-9_.-]+(/\S*)?$', description: "The location, as s3://BUCKET/PREFIX. The bucket must exist."}
                        secretName: &secret-name {type: string, maxLength: 253, pattern: '^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$', description: "Secret with the keys AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and optionally AWS_SESSION_TOKEN. Only Jobs read it, not members."}
                        serviceAccountName: {<<: *secret-name, description: "ServiceAccount of the Jobs, for a role through IRSA or EKS Pod Identity. Its pods get no token for the Kubernetes API."}
                        endpoint: {type: string, maxLength: 512, pattern: '^https?://[^\s/@]+(/\S*)?$', description: URL of the S3 server. Defaults to Amazon S3.}
                        region: {type: string, maxLength: 63, pattern: '^[A-Za-z0-9-]+$', default: us-east-1, description: Region of the bucket.}
                        addressingStyle: {type: string, enum: [Path, Virtual], description: "Whether the bucket is in the path or in the host name. Defaults to Path with an endpoint, otherwise to Virtual."}
                        encryptionKeySecretRef:
                          description: Key that encrypts backups before the upload. Without a copy of it, they cannot be restored.
                          type: object
                          required: [name]
                          properties:
                            name: {<<: *secret-name, description: Name of the Secret.}
                            key: {type: string, maxLength: 253, pattern: '^[-._a-zA-Z0-9]+$', default: key, description: "Key of the value, which has at least 32 random characters."}
                        caSecretRef:
                          description: CAs that verify the S3 server, instead of the public ones.
                          type: object
                          required: [name]
                          properties:
                            name: {<<: *secret-name, description: Name of the Secret.}
                            key: {type: string, maxLength: 253, pattern: '^[-._a-zA-Z0-9]+$', default: ca.crt, description: Key of the PEM file.}
                    schedule: &schedule
                      description: >-
                        When to back up, as in a CronJob: five fields such as "0 3 * * *", or @daily. If absent, backups
                        are taken only on request.
                      type: string
                      maxLength: 128
                      x-kubernetes-validations:
                        - rule: self.matches('^(@.+|[^ ]+( +[^ ]+){4})$')
                          message: a schedule has five fields (minute, hour, day, month, weekday), or is a name such as @daily
                    verifySchedule:
                      <<: *schedule
                      description: When to check that the latest backup restores. Each check downloads the whole backup.
                    timeZone: {type: string, maxLength: 64, default: UTC, description: "Time zone of the schedules, such as Europe/Berlin."}
                    suspend: {type: boolean, default: false, description: Suspends the schedules.}
                    keep: {type: integer, minimum: 1, maximum: 10000, default: 14, description: "Number of backups to keep, scheduled and requested ones together. Those of a cluster that this one was restored from are never deleted."}
                    keepFor: {type: string, pattern: '^[1-9][0-9]{0,4}[dh]$', description: "Also keeps every backup that is younger than this, such as 30d."}
                    rateMiBPerSecond: {type: integer, minimum: 1, maximum: 100000, default: 64, description: Rate limit of a backup.}
                    timeout: {type: string, pattern: '^[1-9][0-9]{0,4}[hms]$', default: 6h, description: A backup or a verification fails after this time.}
                    maxAge: {type: string, pattern: '^[1-9][0-9]{0,4}[hms]$', default: 26h, description: "With a schedule, the condition BackedUp and an alert report a last backup that is older than this. Raise it if you back up less often than daily."}
                    certificateSecretName: {<<: *secret-name, description: "Secret with tls.crt and tls.key for the backup Jobs. Required if tls.clientAuth is Required."}
                    resources:
                      description: Compute resources of the Jobs, unless jobTemplate has some.
                      type: object
                      properties: *resources
                bootstrap:
                  description: How a new cluster begins. It has no effect on a cluster that has disks.
                  type: object
                  properties:
                    from:
                      description: >-
                        Restores a backup instead of starting empty. The source cluster may have had another name, but
                        must have had the same pepper.
                      type: object
                      properties:
                        s3:
                          <<: *s3
                          description: Where the backup is stored. Defaults to backup.s3.
                        backup: {type: string, maxLength: 64, pattern: '^(latest|([0-9a-f]{16}/)?[0-9]{8}T[0-9]{6}Z-[0-9]+)$', default: latest, description: "Id of the backup, or latest."}
                        clusterId: {type: string, maxLength: 253, pattern: '^\S+$', description: "Source cluster as NAMESPACE.NAME. Defaults to this cluster or, if s3 names another location than backup.s3, to the only cluster there."}
                        ifNone:
                          description: >-
                            What happens if the location has no backup of this cluster. Empty starts an empty cluster, so that
                            the same manifest serves for the first installation. An unreachable store always fails.
                          type: string
                          enum: [Fail, Empty]
                          default: Fail
                        timeout: {type: string, pattern: '^[1-9][0-9]{0,4}[hms]$', description: "The Job fails after this time, and the next one resumes its download. Defaults to 6h."}
                jobTemplate:
                  description: >-
                    Additions to the pods that take, verify and restore backups. They also get the annotations of
                    podTemplate, and its labels that control sidecar injection.
                  type: object
                  properties:
                    labels: *pod-labels
                    annotations:
                      <<: *annotations
                      description: Annotations of each pod.
                    env:
                      <<: *env
                      description: Environment variables, such as HTTPS_PROXY and NO_PROXY. Members are reached without the proxy.
                    resources:
                      description: Compute resources. Defaults to the members' limits, and requests of 50m CPU and 128Mi memory.
                      type: object
                      properties: *resources
                paused:
                  description: Pauses reconciliation. Members keep serving.
                  type: boolean
                  default: false
            status:
              description: Most recently observed state of the cluster.
              type: object
              default: {observedGeneration: -1}  # kstatus takes a resource without a status for current.
              properties:
                observedGeneration: {type: integer, format: int64, description: Generation of the resource that this status describes.}
                observedAt: {type: string, format: date-time, description: "When the operator last wrote this status, which it does at least once a minute. If it is older than two minutes, no operator is running, and the status may be wrong."}
                phase: {type: string, description: "Current state, in one sentence."}
                nextStep: {type: string, description: "The step in progress, or what the operator is waiting for. Empty when the cluster is up to date."}
                image: {type: string, description: The broker's image that pods are created with.}
                replicas: {type: integer, description: Number of pods.}
                readyReplicas: {type: integer, description: Number of ready pods.}
                selector: {type: string, description: Label selector of the pods. The scale subresource needs it.}
                clusterUid: {type: string, description: "Random id that the cluster got at bootstrap. While it is set, no pod may bootstrap another cluster."}
                storageSize: {type: string, maxLength: 32, description: "Size of the smallest volume, and the lower bound of spec.storage.size."}
                configurationVersion: {type: integer, format: int64, description: "Version of the membership configuration, incremented by each change."}
                leader: {type: string, description: Pod of the current leader.}
                stateVersion: {type: integer, description: "Version of the replicated state. It rises once all members support the next version, for example after an upgrade. Absent if the members do not report it."}
                stateVersionHeldBackBecause: {type: string, description: "The members that prevent a higher stateVersion, such as a member that still runs the earlier release. Empty if there is none."}
                backup:
                  description: State of the backups. Absent without spec.backup.
                  type: object
                  properties:
                    since: {type: string, format: date-time, description: When spec.backup was first seen.}
                    lastSuccessAge: {type: string, description: "Age of the last successful backup, in hours."}
                    maxAgeSeconds: {type: integer, format: int64, description: "The effective spec.backup.maxAge. Absent without a schedule."}
                    lastSuccess:
                      description: The last successful backup.
                      type: object
                      properties:
                        id: {type: string, description: "Id of the backup, for spec.bootstrap.from.backup."}
                        time: {type: string, format: date-time, description: The backup has everything that was confirmed before this time.}
                        finishedAt: {type: string, format: date-time, description: When its Job ended.}
                        bytes: {type: integer, format: int64, description: Size of the backup.}
                        uploadedBytes: {type: integer, format: int64, description: The part that no earlier backup had stored.}
                        seconds: {type: number, description: Duration of the backup.}
                        warning: {type: string, description: "A problem that did not stop the backup, such as a damaged member."}
                    lastFailure:
                      description: The last failed backup.
                      type: object
                      properties:
                        finishedAt: {type: string, format: date-time, description: When its Job ended.}
                        message: {type: string, description: Why it failed.}
                    lastVerification:
                      description: The last run of spec.backup.verifySchedule.
                      type: object
                      properties:
                        finishedAt: {type: string, format: date-time, description: When its Job ended.}
                        id: {type: string, description: The backup that restores. Empty if the verification failed.}
                        message: {type: string, description: Why it failed. Empty if it succeeded.}
                restoredFrom:
                  description: The backup that this cluster began with. Absent if spec.bootstrap.from was not used.
                  type: object
                  properties:
                    backup: {type: string, description: "Id of the backup. Empty if there was none, and the cluster began empty."}
                    time: {type: string, format: date-time, description: Later publishes and acks are not in the backup.}
                    clusterId: {type: string, description: The cluster that the backup was taken from.}
                tolerates:
                  description: Number of simultaneous failures that the cluster tolerates now, in the worst case.
                  type: object
                  properties:
                    nodes: {type: integer, description: Nodes that may fail before the service stops.}
                    disks: {type: integer, description: Disks that may be lost before the service stops. No confirmed message is lost with them.}
                    summary: {type: string, description: Both numbers in words.}
                endpoints:
                  description: Addresses of the cluster.
                  type: object
                  properties:
                    clients: {type: string, description: Host and port for clients inside Kubernetes.}
                    amqp: {type: string, description: "Host and port for AMQP clients inside Kubernetes, with spec.amqp.enabled."}
                    outside: {type: string, description: "Host and port for clients outside Kubernetes, if the Service has the type LoadBalancer or NodePort."}
                secrets:
                  description: The names of the Secrets and of the ConfigMap with the CAs that clients trust.
                  type: object
                  properties:
                    admin: {type: string, description: The Secret with the name and password of the first administrator.}
                    tls: {type: string, description: The Secret with the certificate of the members.}
                    clientCAConfigMap: {type: string, description: The ConfigMap whose ca.crt clients trust.}
                pendingRestart:
                  description: The pending rolling restart, and what it waits for.
                  type: object
                  properties:
                    cause: {type: string, description: "The origin of the change: spec or operator."}
                    changes:
                      description: The differences in the pod template.
                      type: array
                      items: {type: string}
                    pods:
                      description: The pods that would be restarted.
                      type: array
                      items: {type: string}
                    approved: {type: boolean, description: Whether the restart is allowed now.}
                    approveWith: {type: string, description: The value of the annotation sybline.io/approve-restart that allows the restart.}
                    nextWindow: {type: string, format: date-time, description: When the next window opens.}
                tls:
                  description: The certificates in use.
                  type: object
                  properties:
                    mode: {type: string, description: The value of spec.tls.mode that is in use.}
                    phase: {type: string, description: "Serving, or the phase of a CA rotation."}
                    serial: {type: string, description: Serial number of the members' certificate.}
                    notAfter: {type: string, format: date-time, description: Expiry time of the certificate.}
                    caNotAfter: {type: string, format: date-time, description: Expiry time of its CA.}
                    rotateCA: {type: string, description: The last value of spec.tls.rotateCA that was carried out.}
                recovery:
                  description: State of the surviving members after quorum loss. See docs/operations/quorum-loss.md.
                  type: object
                  properties:
                    survivors:
                      description: Members that respond, and the state of their logs.
                      type: array
                      items:
                        type: object
                        required: [name]
                        properties:
                          name: {type: string, description: Name of the pod.}
                          memberId: {type: string, description: Id of the member on its disk.}
                          lastTerm: {type: integer, format: int64, description: Term of its last log entry.}
                          lastIndex: {type: integer, format: int64, description: Index of its last log entry.}
                          commitIndex: {type: integer, format: int64, description: Index of the last entry that it knows to be committed.}
                    missing:
                      description: Members that do not respond.
                      type: array
                      items: {type: string}
                    advised: {type: string, description: The survivor with the most up-to-date log.}
                    request: {type: string, description: The value of the annotation sybline.io/recover-quorum that begins the recovery.}
                    phase: {type: string, description: The phase of the recovery.}
                members:
                  description: One entry for each member, and for each pod that has not joined yet.
                  type: array
                  x-kubernetes-list-type: atomic
                  items:
                    type: object
                    required: [name]
                    properties:
                      name: {type: string, description: Name of the pod.}
                      memberId: {type: string, description: Id of the member. Each disk has its own.}
                      role: {type: string, description: "One of leader, voter, learner, or unknown for a pod that has not joined yet."}
                      caughtUp: {type: boolean, description: Whether it has all committed log entries.}
                      lagEntries: {type: integer, format: int64, description: "Replication lag in log entries. It is 0 while the member is caught up, so that the status does not change with every message."}
                      version: {type: string, description: Version of Sybline that it runs.}
                      node: {type: string, description: Node of its pod.}
                      claimUid: {type: string, description: UID of the PersistentVolumeClaim of its disk. A new UID means a new disk.}
                      ready: {type: boolean, description: Whether its pod is ready.}
                      trouble: {type: string, description: "Why its pod is not running, as reported by Kubernetes."}
                      safeToStop: {type: boolean, description: Whether it can be stopped now without affecting clients.}
                      blockedBy: {type: string, description: Why it is not safe to stop.}
                      certificateSerial: {type: string, description: Serial number of the certificate that it presented last.}
                      settings: {type: string, description: "One of inForce (applied), pending, or the reason why the member rejects the settings."}
                conditions:
                  description: >-
                    The conditions are Available, Progressing, Degraded, QuorumHealthy, Recovery, TLSReady, SpecValid,
                    Monitored, Console, BackedUp, BackupVerified, MemorySufficient, Paused, Stalled, and Ready, which
                    summarises the members. Available is True when the cluster serves clients, which a new cluster does once a majority of its members vote.
                  type: array
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [type]
                  items:
                    type: object
                    required: [type, status, reason, lastTransitionTime]
                    properties:
                      type: {type: string, description: Type of the condition.}
                      status: {type: string, description: Whether the condition is true., enum: ["True", "False", "Unknown"]}
                      reason: {type: string, description: Machine-readable reason.}
                      message: {type: string, description: Human-readable details.}
                      observedGeneration: {type: integer, format: int64, description: The generation of the resource that the condition is about.}
                      lastTransitionTime: {type: string, format: date-time, description: Time of the last change of status.}
---
# Source: sybline-operator/templates/crd.yaml
# The definition of SyblineBackup.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: syblinebackups.sybline.io
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: sybline.io
  scope: Namespaced
  names:
    kind: SyblineBackup
    listKind: SyblineBackupList
    plural: syblinebackups
    singular: syblinebackup
    shortNames: [sybb]
  versions:
    - name: v1alpha1
      served: true
      storage: true
      subresources:
        status: {}
      additionalPrinterColumns:
        - {name: Cluster, type: string, jsonPath: .spec.cluster.name}
        - {name: Phase, type: string, jsonPath: .status.phase}
        - {name: Backup, type: string, jsonPath: .status.id}
        - {name: Bytes, type: integer, jsonPath: .status.bytes}
        - {name: Message, type: string, jsonPath: .status.message}
        - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
      schema:
        openAPIV3Schema:
          description: >-
            A request for one backup now, to the location in the cluster's spec.backup. Deleting it never deletes a
            backup.
          type: object
          required: [spec]
          properties:
            spec:
              description: What to back up. It cannot be changed.
              type: object
              required: [cluster]
              x-kubernetes-validations:
                - rule: self == oldSelf
                  message: a SyblineBackup runs once and cannot be changed; create another one
              properties:
                cluster:
                  description: The SyblineCluster, which must be in the same namespace.
                  type: object
                  required: [name]
                  properties:
                    name: {type: string, maxLength: 52, pattern: "^[a-z]([-a-z0-9]*[a-z0-9])?$", description: Name of the cluster.}
                full:
                  description: Uploads every chunk again, which repairs chunks that were damaged in the store.
                  type: boolean
                  default: false
                pinned:
                  description: Keeps the backup until `sybline backup unpin` is run, whatever the retention is.
                  type: boolean
            status:
              description: Progress and result of the backup.
              type: object
              default: {observedGeneration: -1}  # kstatus takes a resource without a status for current.
              properties:
                phase: {type: string, description: "Pending, Running, Completed or Failed. Completed becomes Expired when a later backup finds this one gone."}
                message: {type: string, description: Why the backup waits or fails.}
                job: {type: string, description: "The Job, whose log shows the progress. It is deleted a day after it ends."}
                id: {type: string, description: "Id of the backup, for spec.bootstrap.from.backup."}
                time: {type: string, format: date-time, description: The backup has everything that was confirmed before this time.}
                bytes: {type: integer, format: int64, description: Size of the backup.}
                uploadedBytes: {type: integer, format: int64, description: The part that no earlier backup had stored.}
                seconds: {type: number, description: Duration of the backup.}
                warning: {type: string, description: "A problem that did not stop the backup, such as a damaged member."}
                location: {type: string, description: Where the backup is stored.}
                clusterUid: {type: string, description: "UID of the cluster that was backed up, as the store has it."}
                observedGeneration: {type: integer, format: int64, description: Generation of the resource that this status describes.}
                conditions:
                  description: Ready is True once the backup has completed, and Stalled if it has failed or expired.
                  type: array
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [type]
                  items:
                    type: object
                    required: [type, status]
                    properties:
                      type: {type: string, description: Ready or Stalled.}
                      status: {type: string, description: True or False.}
                      reason: {type: string, description: "The phase, or what a pending backup waits for."}
                      message: {type: string, description: Why the backup waits or fails.}
                      observedGeneration: {type: integer, format: int64, description: Generation of the resource that this condition describes.}
                      lastTransitionTime: {type: string, format: date-time, description: When the status last changed.}
---
# Source: sybline-operator/templates/crd.yaml
# The definition of SyblineQueue. The operator checks what a schema cannot, and reports it in the condition Ready.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: syblinequeues.sybline.io
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: sybline.io
  scope: Namespaced
  names:
    kind: SyblineQueue
    listKind: SyblineQueueList
    plural: syblinequeues
    singular: syblinequeue
    shortNames: [sybq]
  versions:
    - name: v1alpha1
      served: true
      storage: true
      subresources:
        status: {}
      additionalPrinterColumns:
        - {name: Cluster, type: string, jsonPath: .spec.cluster.name}
        - {name: Queue, type: string, jsonPath: .status.queue}
        - {name: Ready, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].status'}
        - {name: Reason, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].reason'}
        - {name: Backlog, type: integer, jsonPath: .status.backlog}
        - {name: Dead letters, type: integer, jsonPath: .status.deadLetters}
        - {name: On delete, type: string, jsonPath: .spec.onDelete, priority: 1}
        - {name: Message, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].message', priority: 1}
        - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
      schema:
        openAPIV3Schema:
          description: A queue of a SyblineCluster, with its options and bindings.
          type: object
          required: [spec]
          x-kubernetes-validations:
            # These rules are at the top, because a default that is spelled out or removed is no change. CEL cannot read
            # the resource's namespace, so the operator copies it into the status.
            - rule: >-
                self.spec.cluster.name == oldSelf.spec.cluster.name
                && (has(self.spec.cluster.__namespace__) ? self.spec.cluster.__namespace__ : has(oldSelf.status) && has(oldSelf.status.ownNamespace) ? oldSelf.status.ownNamespace : '')
                == (has(oldSelf.spec.cluster.__namespace__) ? oldSelf.spec.cluster.__namespace__ : has(oldSelf.status) && has(oldSelf.status.ownNamespace) ? oldSelf.status.ownNamespace : '')
              message: the cluster cannot be changed; delete the resource and apply it again
            - rule: '(has(self.spec.name) ? self.spec.name : self.metadata.name) == (has(oldSelf.spec.name) ? oldSelf.spec.name : self.metadata.name)'
              message: a queue cannot be renamed; create another SyblineQueue
          properties:
            spec:
              description: Desired state of the queue. Changes that are made in the broker by hand are undone.
              type: object
              required: [cluster]
              x-kubernetes-validations:
                - rule: self.deadLetters == oldSelf.deadLetters
                  message: deadLetters cannot be changed; create another queue
                - rule: self.deadLetters || !has(self.deadLetterQueue)
                  message: deadLetterQueue needs deadLetters to be true
                - rule: '!self.deadLetters || !(has(self.deadLetterExchange) || has(self.deadLetterRoutingKey))'
                  message: deadLetterExchange and deadLetterRoutingKey need deadLetters to be false
                - rule: '(has(self.maxPriority) ? self.maxPriority : 0) == (has(oldSelf.maxPriority) ? oldSelf.maxPriority : 0)'
                  message: maxPriority cannot be changed; create another queue
              properties:
                cluster:
                  description: The SyblineCluster. It cannot be changed.
                  type: object
                  required: [name]
                  properties:
                    name:
                      description: Name of the SyblineCluster.
                      type: string
                      maxLength: 52
                      pattern: &label ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                    namespace:
                      description: >-
                        Its namespace. Defaults to this resource's. A cluster in another namespace must list this one in
                        spec.tenants.
                      type: string
                      maxLength: 63
                      pattern: *label
                name:
                  description: Name of the queue in the broker. Defaults to the resource's name. It cannot be changed.
                  type: string
                  maxLength: 255
                  pattern: &name '^[^\x00-\x1f]+$'
                routingKeys:
                  description: The routing keys whose messages the queue receives. Defaults to the queue's name.
                  type: array
                  minItems: 1
                  maxItems: 256
                  x-kubernetes-list-type: set
                  items: {type: string, maxLength: 255, pattern: *name}
                maxMessages: &messages
                  description: >-
                    Maximum queue length, including scheduled messages, and by default unacked ones. Defaults to the
                    cluster setting queues.messages.
                  type: integer
                  format: int64
                  minimum: 1
                  maximum: 4294967295
                maxBytes: &bytes
                  description: >-
                    Maximum total size of the message bodies, such as 1Gi; 0 means no limit. Defaults to the cluster
                    setting queues.bytes.
                  x-kubernetes-int-or-string: true
                  anyOf: [{type: integer}, {type: string}]
                  minimum: 0
                  maxLength: 24
                  pattern: ^[0-9]+(k|M|G|T|Ki|Mi|Gi|Ti)?$
                maxAttempts:
                  description: >-
                    Failed attempts until a message is dead-lettered, or deleted if there is no dead-letter queue; 0
                    means no limit. Defaults to the cluster setting queues.deliveries.
                  type: integer
                  format: int64
                  minimum: 0
                  maximum: 4294967295
                overflow:
                  description: >-
                    What a full queue does. reject fails the publish, skip lets only this queue miss the message, and
                    drop_oldest drops the oldest ready messages. Defaults to reject.
                  type: string
                  enum: [reject, skip, drop_oldest, drop-oldest]
                limitsExcludeUnacked: &excludeUnacked
                  description: Does not count unacked messages toward maxMessages and maxBytes. Defaults to false.
                  type: boolean
                messageTtl: &duration
                  description: >-
                    Time from when a message is first ready until it expires, such as 30s or 7d; at least 50ms. A change
                    applies to later messages. By default, messages do not expire.
                  type: string
                  maxLength: 32
                  pattern: ^(0|([0-9]{1,15}(\.[0-9]{1,15})?(ms|s|min|m|h|d|MS|S|MIN|M|H|D))+)$
                maxPriority:
                  description: Highest priority level. Defaults to 0, which means no priorities. It cannot be changed.
                  type: integer
                  minimum: 0
                  maximum: 255
                retryDelay: &retryDelay
                  <<: *duration
                  description: Backoff after the first failed attempt, such as 5s; at most 30d. By default, there is none.
                retryDelayMax: &retryDelayMax
                  <<: *duration
                  description: Longest backoff, from retryDelay to 30d. Defaults to 1h, or to a longer retryDelay.
                retryFactor: &retryFactor
                  description: Multiplies the backoff after each further failed attempt. Defaults to 2.
                  type: integer
                  minimum: 1
                  maximum: 100
                retryJitterPercent: &retryJitter
                  description: Each backoff is longer by up to this many percent. Defaults to 20.
                  type: integer
                  minimum: 0
                  maximum: 100
                deadLetterExchange:
                  description: The exchange that receives the dead letters, in place of a dead-letter queue of its own.
                  type: string
                  maxLength: 255
                  pattern: *name
                deadLetterRoutingKey:
                  description: >-
                    Routing key of the dead letters, which otherwise keep theirs. Without deadLetterExchange, they go to
                    the queues that are bound to this key.
                  type: string
                  maxLength: 255
                  pattern: *name
                emptyDeadLetterRoutingKey:
                  description: Sends dead letters to deadLetterExchange with the empty routing key, instead of their own.
                  type: boolean
                dropUnroutableDeadLetters:
                  description: >-
                    Drops a dead letter whose exchange or routing key leads to no queue. By default, it stays in this
                    queue until it has a route, and later dead letters wait behind it.
                  type: boolean
                singleActiveConsumer: &singleActive
                  description: Delivers only to the oldest consumer; the next one takes over when it ends.
                  type: boolean
                expires:
                  <<: *duration
                  description: >-
                    Deletes the queue and its messages after this long without a consumer, fetch or declaration; at least
                    1s. The operator then creates it again, empty. By default, it never expires.
                deadLetters:
                  description: Also creates the dead-letter queue NAME-dlq. It cannot be changed.
                  type: boolean
                  default: false
                deadLetterQueue:
                  description: Options of the dead-letter queue.
                  type: object
                  properties:
                    maxMessages: {<<: *messages, description: Maximum number of dead letters. Defaults to the queue's limit.}
                    maxBytes: {<<: *bytes, description: Maximum total size of dead letters. Defaults to the queue's limit.}
                    overflow:
                      description: >-
                        What a full dead-letter queue does. With reject, the default, dead letters stay in their queue
                        until there is room. drop_oldest deletes the oldest ones.
                      type: string
                      enum: [reject, drop_oldest, drop-oldest]
                    limitsExcludeUnacked: *excludeUnacked
                    messageTtl: {<<: *duration, description: Time until a dead letter expires. By default it never does.}
                    retryDelay: *retryDelay
                    retryDelayMax: *retryDelayMax
                    retryFactor: *retryFactor
                    retryJitterPercent: *retryJitter
                    singleActiveConsumer: *singleActive
                producers: &access
                  description: >-
                    Restricts publishing to these users, or to role:NAME. An empty list lifts the restriction. Without
                    this field, the access list stays as it is.
                  type: array
                  maxItems: 256
                  x-kubernetes-list-type: set
                  items: {type: string, minLength: 1, maxLength: 260}
                consumers:
                  <<: *access
                  description: Like producers, for consuming from the queue and from its dead-letter queue.
                onDelete:
                  description: >-
                    What happens to the queue when this resource is deleted. Retain keeps it with its messages.
                    DeleteIfEmpty deletes it as soon as it and its dead-letter queue are empty. Delete also deletes the
                    messages, provided that the operator runs at that moment; otherwise it acts like DeleteIfEmpty.
                  type: string
                  enum: [Retain, DeleteIfEmpty, Delete]
                  default: Retain
            status:
              description: Observed state of the queue. The counts are absent while they are not known.
              type: object
              default: {observedGeneration: -1}  # kstatus takes a resource without a status for current.
              properties:
                queue: {type: string, description: Name of the queue in the broker.}
                backlog: {type: integer, format: int64, description: Ready plus unacked messages.}
                ready: {type: integer, format: int64, description: Messages that can be delivered now.}
                unacked: {type: integer, format: int64, description: Messages that are delivered and not acked yet.}
                deadLetters: {type: integer, format: int64, description: Messages in the dead-letter queue.}
                countsChangedAt: {type: string, format: date-time, description: When the counts were last written.}
                adoptionChanges: {type: string, description: What the resource changed when it adopted an existing queue.}
                ownNamespace: {type: string, maxLength: 63, description: "This resource's namespace, for the validation rules."}
                observedGeneration:
                  description: The generation of the spec that this status describes.
                  type: integer
                  format: int64
                appliedGeneration:
                  description: The last generation of the spec that was applied completely.
                  type: integer
                  format: int64
                lastDrift:
                  description: The last change that was made in the broker by hand, and that the operator undid.
                  type: object
                  properties:
                    time: {type: string, format: date-time, description: When it was repaired.}
                    message: {type: string, description: What was repaired.}
                conditions:
                  description: The condition Ready, whose reason and message say why it is false, and Stalled if waiting will not help.
                  type: array
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [type]
                  items:
                    type: object
                    required: [type, status]
                    properties:
                      type: {type: string, description: Ready or Stalled.}
                      status: {type: string, enum: ["True", "False", Unknown], description: Whether it holds.}
                      reason: {type: string, description: The cause in one word.}
                      message: {type: string, description: The cause and the remedy.}
                      observedGeneration: {type: integer, format: int64, description: The generation that was checked.}
                      lastTransitionTime: {type: string, format: date-time, description: When the status last changed.}
---
# Source: sybline-operator/templates/crd.yaml
# The definition of SyblineUser. The operator checks what a schema cannot, and reports it in the condition Ready.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: syblineusers.sybline.io
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: sybline.io
  scope: Namespaced
  names:
    kind: SyblineUser
    listKind: SyblineUserList
    plural: syblineusers
    singular: syblineuser
    shortNames: [sybu]
  versions:
    - name: v1alpha1
      served: true
      storage: true
      subresources:
        status: {}
      additionalPrinterColumns:
        - {name: Cluster, type: string, jsonPath: .spec.cluster.name}
        - {name: User, type: string, jsonPath: .status.username}
        - {name: Secret, type: string, jsonPath: .status.secretName}
        - {name: Ready, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].status'}
        - {name: Reason, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].reason'}
        - {name: Message, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].message', priority: 1}
        - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
      schema:
        openAPIV3Schema:
          description: A user of a SyblineCluster, with its permissions, and a Secret for envFrom.
          type: object
          required: [spec]
          x-kubernetes-validations:
            # These rules are at the top, because a default that is spelled out or removed is no change. CEL cannot read
            # the resource's namespace, so the operator copies it into the status.
            - rule: >-
                self.spec.cluster.name == oldSelf.spec.cluster.name
                && (has(self.spec.cluster.__namespace__) ? self.spec.cluster.__namespace__ : has(oldSelf.status) && has(oldSelf.status.ownNamespace) ? oldSelf.status.ownNamespace : '')
                == (has(oldSelf.spec.cluster.__namespace__) ? oldSelf.spec.cluster.__namespace__ : has(oldSelf.status) && has(oldSelf.status.ownNamespace) ? oldSelf.status.ownNamespace : '')
              message: the cluster cannot be changed; delete the resource and apply it again
            - rule: >-
                (has(self.spec.username) ? self.spec.username : has(oldSelf.status) && has(oldSelf.status.ownNamespace) ? oldSelf.status.ownNamespace + '.' + self.metadata.name : '')
                == (has(oldSelf.spec.username) ? oldSelf.spec.username : has(oldSelf.status) && has(oldSelf.status.ownNamespace) ? oldSelf.status.ownNamespace + '.' + self.metadata.name : '')
              message: a user cannot be renamed; create another SyblineUser
          properties:
            spec:
              description: Desired state of the user. Changes that are made in the broker by hand are undone.
              type: object
              required: [cluster]
              x-kubernetes-validations:
                - rule: "!has(self.passwordFrom) || !has(self.rotatePassword)"
                  message: rotatePassword is for generated passwords; with passwordFrom, change that Secret
              properties:
                cluster:
                  description: The SyblineCluster. It cannot be changed.
                  type: object
                  required: [name]
                  properties:
                    name:
                      description: Name of the SyblineCluster.
                      type: string
                      maxLength: 52
                      pattern: &label ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                    namespace:
                      description: >-
                        Its namespace. Defaults to this resource's. A cluster in another namespace must list this one in
                        spec.tenants.
                      type: string
                      maxLength: 63
                      pattern: *label
                username:
                  description: Name of the user in the broker. Defaults to NAMESPACE.NAME. It cannot be changed.
                  type: string
                  maxLength: 128
                  pattern: '^[!-$&-+\-.0-9;-~]+$'
                publish: &entities
                  description: The routing keys, or EXCHANGE/KEY, to which the user may publish. A trailing * matches a prefix.
                  type: array
                  maxItems: 64
                  x-kubernetes-list-type: set
                  items: {type: string, maxLength: 255, pattern: '^(\*|[^*\s]([^*\x00-\x1f]*\S)?)$'}
                consume:
                  <<: *entities
                  description: The queues from which the user may consume. A trailing * matches a prefix.
                manage:
                  <<: *entities
                  description: The queues that the user may peek at, purge and redrive. A trailing * matches a prefix.
                configure:
                  <<: *entities
                  description: >-
                    The queues and exchanges that the user may create and delete, and the routing keys to which it may
                    bind them. A key of a named exchange is EXCHANGE/KEY. A trailing * matches a prefix.
                roles:
                  description: >-
                    Existing roles to assign as well, except ROOT. Roles are not confined to a prefix, so this is allowed
                    only in the cluster's own namespace.
                  type: array
                  maxItems: 16
                  x-kubernetes-list-type: set
                  items: {type: string, minLength: 2, maxLength: 255}
                  x-kubernetes-validations:
                    - rule: "!('ROOT' in self)"
                      message: the role ROOT cannot be assigned by a resource
                secretName:
                  description: >-
                    The Secret that the operator writes, with the keys SYBLINE_URL, SYB_USER, SYB_PASSWORD and SYB_CA,
                    and SYB_AMQP_URL if the cluster has spec.amqp.enabled. Defaults to the resource's name.
                  type: string
                  maxLength: 253
                  pattern: &secret ^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$
                passwordFrom:
                  description: >-
                    A Secret in this namespace that has the password. A change there rotates it. Without this field, the
                    password is generated.
                  type: object
                  required: [name]
                  properties:
                    name: {type: string, description: Name of the Secret., maxLength: 253, pattern: *secret}
                    key: {type: string, description: Key of the password., default: password, minLength: 1, maxLength: 253}
                rotatePassword:
                  description: Set this to any new text, such as the date, to generate a new password.
                  type: string
                  maxLength: 63
                passwordGracePeriod:
                  description: >-
                    How long the previous password is still accepted after a rotation, such as 0s, 30m or 24h. Restart
                    the pods that use the Secret within this time.
                  type: string
                  default: 24h
                  maxLength: 9
                  pattern: ^[0-9]+[hms]$
                  x-kubernetes-validations:
                    - rule: "!self.matches('^[0-9]+[hms]$') || duration(self) <= duration('8760h')"
                      message: the grace period is at most 8760h
                commonMetadata:
                  description: Labels and annotations of the Secret.
                  type: object
                  properties:
                    labels:
                      description: Labels of the Secret.
                      type: object
                      maxProperties: 64
                      additionalProperties: {type: string, maxLength: 63}
                    annotations:
                      description: Annotations of the Secret.
                      type: object
                      maxProperties: 64
                      additionalProperties: {type: string}
                onDelete:
                  description: Whether the user and its Secret are deleted together with this resource.
                  type: string
                  enum: [Delete, Retain]
                  default: Delete
            status:
              description: Observed state of the user.
              type: object
              default: {observedGeneration: -1}  # kstatus takes a resource without a status for current.
              properties:
                username: {type: string, description: Name of the user in the broker.}
                secretName: {type: string, description: Name of the Secret.}
                secretVersion: {type: string, description: The resourceVersion of the Secret whose password is effective.}
                previousPasswordUntil:
                  description: Until when the previous password is accepted. It is absent if there is none.
                  type: string
                  format: date-time
                adoptionChanges: {type: string, description: What the resource changed when it adopted an existing user.}
                ownNamespace: {type: string, maxLength: 63, description: "This resource's namespace, for the validation rules."}
                observedGeneration:
                  description: The generation of the spec that this status describes.
                  type: integer
                  format: int64
                appliedGeneration:
                  description: The last generation of the spec that was applied completely.
                  type: integer
                  format: int64
                lastDrift:
                  description: The last change that was made in the broker by hand, and that the operator undid.
                  type: object
                  properties:
                    time: {type: string, format: date-time, description: When it was repaired.}
                    message: {type: string, description: What was repaired.}
                conditions:
                  description: The condition Ready, whose reason and message say why it is false, and Stalled if waiting will not help.
                  type: array
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [type]
                  items:
                    type: object
                    required: [type, status]
                    properties:
                      type: {type: string, description: Ready or Stalled.}
                      status: {type: string, enum: ["True", "False", Unknown], description: Whether it holds.}
                      reason: {type: string, description: The cause in one word.}
                      message: {type: string, description: The cause and the remedy.}
                      observedGeneration: {type: integer, format: int64, description: The generation that was checked.}
                      lastTransitionTime: {type: string, format: date-time, description: When the status last changed.}

---
# Source: sybline-operator/templates/access.yaml
# Users who may view or edit a namespace may also view or edit its clusters, queues, users and backups.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: syblineclusters-view
  labels:
    app.kubernetes.io/name: sybline-operator
    app.kubernetes.io/instance: sybline-operator
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: kubectl
    rbac.authorization.k8s.io/aggregate-to-view: "true"
rules:
  - apiGroups: [sybline.io]
    resources: [syblineclusters, syblineclusters/status, syblineclusters/scale]
    verbs: [get, list, watch]
  - apiGroups: [sybline.io]
    resources: [syblinequeues, syblinequeues/status, syblineusers, syblineusers/status, syblinebackups, syblinebackups/status]
    verbs: [get, list, watch]
---
# Source: sybline-operator/templates/access.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: syblineclusters-edit
  labels:
    app.kubernetes.io/name: sybline-operator
    app.kubernetes.io/instance: sybline-operator
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: kubectl
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
rules:
  - apiGroups: [sybline.io]
    resources: [syblineclusters, syblineclusters/scale, syblinequeues, syblineusers, syblinebackups]
    verbs: [create, update, patch, delete, deletecollection]

---
# Source: sybline-operator/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: sybline-operator
  labels:
    app.kubernetes.io/name: sybline-operator
    app.kubernetes.io/instance: sybline-operator
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: kubectl
rules:
  - apiGroups: [sybline.io]
    resources: [syblineclusters]
    verbs: [get, list, watch]
  - apiGroups: [sybline.io]
    resources: [syblinequeues, syblineusers]
    verbs: [list, watch]
  - apiGroups: [sybline.io]
    resources: [syblinequeues]
    verbs: [get]
  - apiGroups: [sybline.io]
    resources: [syblineclusters/status, syblinequeues/status, syblineusers/status]
    verbs: [patch]
  - apiGroups: [sybline.io]
    resources: [syblinebackups]
    verbs: [list, watch]
  - apiGroups: [sybline.io]
    resources: [syblinebackups/status]
    verbs: [patch]
  - apiGroups: [batch]
    resources: [jobs]
    verbs: [get, list, watch, create, delete]
  - apiGroups: [batch]
    resources: [cronjobs]
    verbs: [get, create, patch, delete]
  - apiGroups: [apps]
    resources: [statefulsets]
    verbs: [get, list, watch, create, update, patch, delete]
  - apiGroups: [apps]
    resources: [controllerrevisions]
    verbs: [list]
  - apiGroups: [""]
    resources: [pods]
    verbs: [list, watch, patch, delete]
  - apiGroups: [""]
    resources: [pods/eviction]
    verbs: [create]
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [list, watch, create, patch, delete]
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [""]
    resources: [services]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [""]
    resources: [secrets]
    verbs: [get, create, patch]
  - apiGroups: [""]
    resources: [serviceaccounts]
    verbs: [get, create, patch]
  - apiGroups: [""]
    resources: [events]
    verbs: [get, list, create, patch]
  - apiGroups: [""]
    resources: [limitranges]
    verbs: [list]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [get, create, patch, delete]
  - apiGroups: [apps]
    resources: [deployments]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [networking.k8s.io]
    resources: [networkpolicies, ingresses]
    verbs: [get, create, patch, delete]
  - apiGroups: [monitoring.coreos.com]
    resources: [podmonitors]
    verbs: [get, create, patch, delete]
  - apiGroups: [cert-manager.io]
    resources: [certificates]
    verbs: [get, create, patch, delete]
---
# Source: sybline-operator/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: sybline-operator
  labels:
    app.kubernetes.io/name: sybline-operator
    app.kubernetes.io/instance: sybline-operator
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: kubectl
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: sybline-operator}
subjects:
  - {kind: ServiceAccount, name: sybline-operator, namespace: "sybline-system"}
---
# Source: sybline-operator/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: sybline-operator-lease
  namespace: "sybline-system"
  labels:
    app.kubernetes.io/name: sybline-operator
    app.kubernetes.io/instance: sybline-operator
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: kubectl
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [sybline-operator]
    verbs: [get, update]
---
# Source: sybline-operator/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: sybline-operator-lease
  namespace: "sybline-system"
  labels:
    app.kubernetes.io/name: sybline-operator
    app.kubernetes.io/instance: sybline-operator
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: kubectl
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: sybline-operator-lease}
subjects:
  - {kind: ServiceAccount, name: sybline-operator, namespace: "sybline-system"}

---
# Source: sybline-operator/templates/network.yaml
apiVersion: v1
kind: Service
metadata:
  name: sybline-operator-metrics
  namespace: "sybline-system"
  labels:
    app.kubernetes.io/name: sybline-operator
    app.kubernetes.io/instance: sybline-operator
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: kubectl
spec:
  selector:
    app.kubernetes.io/name: sybline-operator
    app.kubernetes.io/instance: sybline-operator
  ports:
    - {name: http, port: 8080, targetPort: http, protocol: TCP}
---
# Source: sybline-operator/templates/network.yaml
# Every replica serves the scaler, also the standby.
apiVersion: v1
kind: Service
metadata:
  name: sybline-operator-scaler
  namespace: "sybline-system"
  labels:
    app.kubernetes.io/name: sybline-operator
    app.kubernetes.io/instance: sybline-operator
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: kubectl
spec:
  selector:
    app.kubernetes.io/name: sybline-operator
    app.kubernetes.io/instance: sybline-operator
  ports:
    - {name: grpc-scaler, port: 9090, targetPort: grpc-scaler, protocol: TCP, appProtocol: grpc}
---
# Source: sybline-operator/templates/deployment.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: sybline-operator
  namespace: "sybline-system"
  labels:
    app.kubernetes.io/name: sybline-operator
    app.kubernetes.io/instance: sybline-operator
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: kubectl
spec:
  replicas: 2
  # A single replica stops before the next one starts. Of several replicas, one stays active while the others are replaced.
  strategy:
    type: RollingUpdate
    rollingUpdate: {maxUnavailable: 1, maxSurge: 0}
  selector:
    matchLabels:
      app.kubernetes.io/name: sybline-operator
      app.kubernetes.io/instance: sybline-operator
  template:
    metadata:
      labels:
        app.kubernetes.io/instance: sybline-operator
        app.kubernetes.io/managed-by: kubectl
        app.kubernetes.io/name: sybline-operator
        app.kubernetes.io/version: 0.3.0
    spec:
      serviceAccountName: sybline-operator
      # A running reconcile finishes within its own timeouts. Then the Lease is released.
      terminationGracePeriodSeconds: 90
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true  # the user comes from the image, or from OpenShift
        seccompProfile: {type: RuntimeDefault}
      tolerations:
        - effect: NoExecute
          key: node.kubernetes.io/not-ready
          operator: Exists
          tolerationSeconds: 30
        - effect: NoExecute
          key: node.kubernetes.io/unreachable
          operator: Exists
          tolerationSeconds: 30
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: sybline-operator
                    app.kubernetes.io/instance: sybline-operator
      containers:
        - name: operator
          image: sybline-operator:0.3.0
          imagePullPolicy: IfNotPresent
          args:
            - run
            - --listen=:8080
            - --scaler=:9090
            - --log-level=info
            - --lease=sybline-operator
          env:
            - {name: SYBLINE_OPERATOR_BROKER_IMAGE, value: "sybline:0.3.0"}
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
          ports:
            - {name: http, containerPort: 8080, protocol: TCP}
            - {name: grpc-scaler, containerPort: 9090, protocol: TCP}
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
          resources:
            limits:
              memory: 512Mi
            requests:
              cpu: 50m
              memory: 128Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
      volumes:
        # In memory, because private keys in it must not reach the node's disk.
        - {name: tmp, emptyDir: {medium: Memory, sizeLimit: 16Mi}}
