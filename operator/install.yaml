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
    app.kubernetes.io/version: "0.12.0"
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
    app.kubernetes.io/version: "0.12.0"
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
    app.kubernetes.io/version: "0.12.0"
    app.kubernetes.io/managed-by: kubectl
---
# Source: sybline-operator/templates/crd.yaml
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: syblineclusters.sybline.io
  labels:
    app.kubernetes.io/name: sybline-crds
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
    - name: Members
      type: integer
      jsonPath: .spec.replicas
    - name: Ready
      type: integer
      jsonPath: .status.readyReplicas
    - name: Available
      type: string
      jsonPath: .status.conditions[?(@.type=="Available")].status
    - name: Leader
      type: string
      jsonPath: .status.leader
    - name: Tolerates
      type: string
      jsonPath: .status.tolerates.summary
    - name: Observed
      type: date
      jsonPath: .status.observedAt
    - name: Status
      type: string
      jsonPath: .status.phase
    - name: Last backup
      type: date
      jsonPath: .status.backup.lastSuccess.time
      priority: 1
    - name: Restart
      type: string
      jsonPath: .status.pendingRestart.cause
      priority: 1
    - name: Certificate until
      type: string
      jsonPath: .status.tls.notAfter
      priority: 1
    - name: Image
      type: string
      jsonPath: .status.image
      priority: 1
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    schema:
      openAPIV3Schema:
        title: SyblineCluster 0.12.0
        description: A replicated Sybline broker.
        type: object
        properties:
          spec:
            description: Desired state of the cluster. Every field has a default, so an empty spec creates three members with
              TLS.
            type: object
            x-kubernetes-validations:
            - rule: self.replicas % 2 == 1 || self.allowEvenReplicas
              message: an even number of members tolerates no more failures than one less; set allowEvenReplicas to have it
                all the same
            - rule: (self.tls.mode == 'Disabled') == (oldSelf.tls.mode == 'Disabled')
              message: TLS cannot be switched on or off later, because members could not talk to each other meanwhile
            properties:
              replicas:
                description: Number of members. Three members tolerate the loss of one, five members the loss of two.
                type: integer
                default: 3
                minimum: 1
                maximum: 31
              allowEvenReplicas:
                description: Allows an even number of members, which tolerates no more failures than the odd number below
                  it.
                type: boolean
                default: false
              image:
                description: Broker image. Defaults to the operator's brokerImage.
                type: string
                default: ''
              maxStateVersion:
                description: Holds the state version and the disk format, so that the image can be rolled back. Set it to
                  status.stateVersion before an upgrade, and remove it to finish. It restarts no member. A value below the
                  state version of the last release makes the spec invalid.
                type: integer
                minimum: 5
                maximum: 1000
              runAsPlatformUser:
                description: Leaves the user and the groups of all pods to the platform, as OpenShift requires. The platform
                  must assign an fsGroup. By default, they are 10001.
                type: boolean
              imagePullPolicy:
                description: Pull policy of the broker image.
                type: string
                enum: [Always, IfNotPresent, Never]
                default: IfNotPresent
              imagePullSecrets:
                description: Secrets in this namespace for pulling the image.
                type: array
                items:
                  type: object
                  required: [name]
                  properties:
                    name:
                      description: Name of the Secret.
                      type: string
                      minLength: 1
                      maxLength: 253
                maxItems: 16
              commonMetadata:
                description: Labels and annotations of every object that the operator creates for this cluster, including
                  pods, claims and Secrets. A change restarts no member. More specific fields, such as podTemplate.labels,
                  override them.
                type: object
                properties:
                  labels:
                    description: Labels of every object. The operator's own labels cannot be replaced.
                    type: object
                    additionalProperties:
                      type: string
                      maxLength: 63
                      pattern: ^([A-Za-z0-9]([-A-Za-z0-9_.]*[A-Za-z0-9])?)?$
                    x-kubernetes-validations:
                    - rule: self.all(key, !key.startsWith('sybline.io/'))
                      message: names that begin with sybline.io/ are the operator's
                    maxProperties: 64
                  annotations:
                    description: Annotations of every object.
                    type: object
                    additionalProperties:
                      type: string
                    x-kubernetes-validations:
                    - rule: self.all(key, !key.startsWith('sybline.io/'))
                      message: names that begin with sybline.io/ are the operator's
                    maxProperties: 64
              resources:
                description: Compute resources of each member. Messages are stored on disk, so little memory is needed. Defaults
                  to requests of 100m CPU and 128Mi memory, where the namespace's LimitRange allows them. A memory limit should
                  be at least 256Mi.
                type: object
                properties:
                  requests:
                    description: Resource requests, such as cpu, memory or ephemeral-storage.
                    type: object
                    additionalProperties:
                      x-kubernetes-int-or-string: true
                      anyOf:
                      - type: integer
                      - type: string
                      pattern: ^[0-9]+(\.[0-9]+)?(m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                    maxProperties: 16
                  limits:
                    description: Resource limits. A container that exceeds its memory limit is killed. A CPU limit may make
                      a member miss elections.
                    type: object
                    additionalProperties:
                      x-kubernetes-int-or-string: true
                      anyOf:
                      - type: integer
                      - type: string
                      pattern: ^[0-9]+(\.[0-9]+)?(m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                    maxProperties: 16
              storage:
                description: Persistent volume of each member.
                type: object
                properties:
                  size:
                    description: Size of each volume. It can grow, but cannot be set below status.storageSize.
                    type: string
                    x-kubernetes-validations:
                    - rule: isQuantity(self) && quantity(self).isGreaterThan(quantity('0'))
                      message: a size is a quantity such as 10Gi
                    default: 10Gi
                    maxLength: 32
                  className:
                    description: StorageClass of the volumes. Defaults to the default StorageClass. After a change, the members'
                      disks are replaced one at a time, when `restarts` allows it and a trial claim works. That needs three
                      members. Removing the field moves no disk.
                    type: string
                  retention:
                    description: Retention policy of the volume claims. They are retained by default, because they hold the
                      messages.
                    type: object
                    properties:
                      onDelete:
                        description: What happens to the claims when the resource is deleted. With Retain, a new resource
                          of the same name reuses them.
                        type: string
                        enum: [Retain, Delete]
                        default: Retain
                      onScaleDown:
                        description: What happens to the claim of a member that is removed by scaling down.
                        type: string
                        enum: [Retain, Delete]
                        default: Retain
                    default: {}
                default: {}
              config:
                description: Broker configuration (docs/configuration.md), except for the settings that the operator manages.
                type: object
                x-kubernetes-preserve-unknown-fields: true
              definitions:
                description: A definitions file that declares queues, roles, users and settings. All keys of the ConfigMap
                  and the Secret are mounted in one directory. A change triggers a rolling restart, and the next leader applies
                  the file. Nothing is deleted.
                type: object
                x-kubernetes-validations:
                - rule: has(self.configMapName) || has(self.secretName)
                  message: definitions.configMapName or definitions.secretName says where the file is
                properties:
                  configMapName:
                    description: Name of a ConfigMap in this namespace.
                    type: string
                    minLength: 1
                    maxLength: 253
                  secretName:
                    description: Name of a Secret in this namespace. It holds the passwords of new users, each in the key
                      that password_file names, or the file itself if that contains password hashes. The ConfigMap wins if
                      both have the same key.
                    type: string
                    minLength: 1
                    maxLength: 253
                  key:
                    description: Key that holds the definitions file.
                    type: string
                    default: definitions.yaml
                    maxLength: 253
                    pattern: ^[A-Za-z0-9._-]+$
              adminSecretName:
                description: Secret in this namespace with the username and the password of the administrator. The operator
                  waits for it, and never writes it. By default, it generates the Secret NAME-admin. A change triggers a rolling
                  restart.
                type: string
                maxLength: 253
                pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
              pepperSecretRef:
                description: Secret in this namespace that holds the pepper, a secret key for all password hashes (SALT in
                  the original Sybline). Members do not start with a different pepper than the stored passwords use. Defaults
                  to no pepper.
                type: object
                required: [name]
                properties:
                  name:
                    description: Name of the Secret.
                    type: string
                    minLength: 1
                    maxLength: 253
                  key:
                    description: Key of the pepper in the Secret.
                    type: string
                    default: pepper
                    minLength: 1
                    maxLength: 253
              sessions:
                description: Session store. See docs/operations/redis.md.
                type: object
                x-kubernetes-validations:
                - rule: self.store != 'Redis' || has(self.redis)
                  message: with the store Redis, sessions.redis.addresses says where it is
                - rule: self.store != 'Redis' || has(self.realm)
                  message: with the store Redis, choose a sessions.realm; clusters with the same realm accept each other's
                    logins
                properties:
                  store:
                    description: Log stores sessions in the replicated log, and Redis in Redis. A change triggers a rolling
                      restart, and clients log in again.
                    type: string
                    enum: [Log, Redis]
                    default: Log
                  realm:
                    description: Clusters with the same Redis and the same realm accept each other's logins, so a user name
                      must mean the same user in all of them.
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
                    - rule: self.addresses.all(each, each.startsWith('rediss://')) || !(has(self.caSecretRef) || has(self.certificateSecretName))
                      message: certificates are used only with TLS, so each of sessions.redis.addresses must begin with rediss://
                    properties:
                      mode:
                        description: Redis topology, which is Single (one server), Sentinel or Cluster (Redis Cluster).
                        type: string
                        enum: [Single, Sentinel, Cluster]
                        default: Single
                      addresses:
                        description: 'The server, the Sentinels, or some nodes of the Redis Cluster: host[:port], or rediss://host[:port]
                          for TLS. A number after the port chooses a database, as in redis://host:6379/2.'
                        type: array
                        items:
                          type: string
                          x-kubernetes-validations:
                          - rule: self.matches('^(rediss?://)?[^/@, ]+(/[0-9]+)?$')
                            message: an address is host[:port], or rediss://host[:port] for TLS, without user and password
                          minLength: 1
                          maxLength: 300
                        minItems: 1
                        maxItems: 32
                      masterName:
                        description: Master name that the Sentinels monitor.
                        type: string
                        maxLength: 128
                        pattern: ^[!-~]+$
                      username:
                        description: Redis ACL user. Defaults to the default user.
                        type: string
                        maxLength: 128
                        pattern: ^[!-~]+$
                      passwordSecretRef:
                        description: Secret with the Redis password. Defaults to no password.
                        type: object
                        required: [name]
                        properties:
                          name:
                            description: Name of the Secret.
                            type: string
                            minLength: 1
                            maxLength: 253
                          key:
                            description: Key of the password in the Secret.
                            type: string
                            default: password
                            minLength: 1
                            maxLength: 253
                      sentinelUsername:
                        description: Sentinel ACL user. Defaults to the default user.
                        type: string
                        maxLength: 128
                        pattern: ^[!-~]+$
                      sentinelPasswordSecretRef:
                        description: Secret with the Sentinel password. Defaults to no password.
                        type: object
                        required: [name]
                        properties:
                          name:
                            description: Name of the Secret.
                            type: string
                            minLength: 1
                            maxLength: 253
                          key:
                            description: Key of the password in the Secret.
                            type: string
                            default: password
                            minLength: 1
                            maxLength: 253
                      caSecretRef:
                        description: Secret with the CAs that verify the Redis certificate. Defaults to the CAs in the broker
                          image.
                        type: object
                        required: [name]
                        properties:
                          name:
                            description: Name of the Secret.
                            type: string
                            minLength: 1
                            maxLength: 253
                          key:
                            description: Key of the CAs in the Secret.
                            type: string
                            default: ca.crt
                            minLength: 1
                            maxLength: 253
                      certificateSecretName:
                        description: Secret with the client certificate that members present to Redis, in tls.crt and tls.key.
                          Defaults to none.
                        type: string
                        minLength: 1
                        maxLength: 253
                default:
                  store: Log
              oidc:
                description: Logins with the JWTs of an OpenID Connect provider. A change triggers a rolling restart.
                type: object
                required: [issuer, audience]
                properties:
                  issuer:
                    description: URL of the provider, exactly as in the claim iss.
                    type: string
                    maxLength: 512
                    pattern: ^[!-~]+$
                  audience:
                    description: Value that the claim aud must contain.
                    type: string
                    maxLength: 512
                    pattern: ^[!-~]+$
                  extraAudiences:
                    description: Further values that count like audience.
                    type: array
                    items:
                      type: string
                      maxLength: 512
                      pattern: ^[^, ]+$
                    maxItems: 64
                  audienceClaim:
                    description: Claim that must contain an audience. Defaults to aud.
                    type: string
                    maxLength: 512
                    pattern: ^[!-~]+$
                  subjectClaims:
                    description: Claims that identify a client; the first that a token has counts. Defaults to sub and client_id.
                    type: array
                    items:
                      type: string
                      maxLength: 512
                      pattern: ^[^, ]+$
                    maxItems: 8
                  jwksUrl:
                    description: HTTPS address of the provider's public keys, in place of discovery.
                    type: string
                    maxLength: 512
                    pattern: ^[!-~]+$
                  jwksSecretRef:
                    description: Secret with the provider's public keys, in place of discovery.
                    type: object
                    required: [name]
                    properties:
                      name:
                        description: Name of the Secret.
                        type: string
                        minLength: 1
                        maxLength: 253
                      key:
                        description: Key of the key set in the Secret.
                        type: string
                        default: jwks.json
                        minLength: 1
                        maxLength: 253
                  caSecretRef:
                    description: Secret with the CAs of the provider. Defaults to those of the image.
                    type: object
                    required: [name]
                    properties:
                      name:
                        description: Name of the Secret.
                        type: string
                        minLength: 1
                        maxLength: 253
                      key:
                        description: Key of the CAs in the Secret.
                        type: string
                        default: ca.crt
                        minLength: 1
                        maxLength: 253
                  scopePermissions:
                    description: Whether scopes give permissions, which also needs scopePrefix. By default, only groups and
                      bound users do.
                    type: boolean
                  scopePrefix:
                    description: Prefix of the scopes, such as the audience and a dot, or none.
                    type: string
                    maxLength: 512
                    pattern: ^[!-~]+$
                  scopesClaim:
                    description: A claim with further scopes, besides scope.
                    type: string
                    maxLength: 512
                    pattern: ^[!-~]+$
                  usernameClaim:
                    description: Claim that names a client in listings. Defaults to sub.
                    type: string
                    maxLength: 512
                    pattern: ^[!-~]+$
                  rolesClaim:
                    description: Claim with the groups. Defaults to groups.
                    type: string
                    maxLength: 512
                    pattern: ^[!-~]+$
                  roles:
                    description: The roles that groups stand for.
                    type: array
                    items:
                      type: object
                      required: [group, role]
                      properties:
                        group:
                          description: A value of the claim that rolesClaim names.
                          type: string
                          maxLength: 255
                          pattern: ^[^\x00-\x1f]+$
                        role:
                          description: The role that it stands for.
                          type: string
                          maxLength: 255
                          pattern: ^[^\x00-\x1f]+$
                        vhost:
                          description: Virtual host of the role. Defaults to the default one.
                          type: string
                          maxLength: 255
                          pattern: ^[^\x00-\x1f]+$
                    maxItems: 100
              serviceAccounts:
                description: Logins of pods without a password. A change triggers a rolling restart.
                type: object
                properties:
                  enabled:
                    description: Lets the pods of a SyblineUser's serviceAccountName log in with a projected token.
                    type: boolean
                    default: false
                  audience:
                    description: Audience of the projected tokens. Clusters with the same one accept the same tokens.
                    type: string
                    default: sybline
                    maxLength: 512
                    pattern: ^[!-~]+$
                  outliveToken:
                    description: Keeps an AMQP connection open after its token has expired, for clients that cannot renew
                      it.
                    type: boolean
                    default: false
              service:
                description: The Service that clients connect to.
                type: object
                x-kubernetes-validations:
                - rule: '!has(self.externalTrafficPolicy) || self.type != ''ClusterIP'''
                  message: service.externalTrafficPolicy is only for the types NodePort and LoadBalancer
                - rule: '!has(self.loadBalancerSourceRanges) || size(self.loadBalancerSourceRanges) == 0 || self.type == ''LoadBalancer'''
                  message: service.loadBalancerSourceRanges is only for the type LoadBalancer
                properties:
                  type:
                    description: Type of the Service. ClusterIP is reachable only inside Kubernetes. For clients outside,
                      prefer externalService, which leaves this Service as it is.
                    type: string
                    enum: [ClusterIP, NodePort, LoadBalancer]
                    default: ClusterIP
                  ipFamilyPolicy:
                    description: With PreferDualStack, the Service gets an IPv4 and an IPv6 address where both are available.
                      Defaults to the primary address family.
                    type: string
                    enum: [SingleStack, PreferDualStack, RequireDualStack]
                  externalTrafficPolicy:
                    description: Local preserves client addresses, which networkPolicy.clients needs for external clients,
                      but only nodes with a member accept connections. With Cluster, the default, members see a node's address.
                      Only for NodePort and LoadBalancer.
                    type: string
                    enum: [Cluster, Local]
                  loadBalancerSourceRanges:
                    description: CIDR ranges that may connect, such as 192.0.2.0/24, if the load balancer supports this. Defaults
                      to all. Only for LoadBalancer.
                    type: array
                    items:
                      type: string
                      minLength: 1
                      maxLength: 64
                    maxItems: 64
                  rest:
                    description: Adds the ports of REST, 7879, and of the management API to the Service. Defaults to true
                      for ClusterIP, and to false otherwise.
                    type: boolean
                  annotations:
                    description: Annotations of the Service, such as those for a load balancer.
                    type: object
                    additionalProperties:
                      type: string
                    x-kubernetes-validations:
                    - rule: self.all(key, !key.startsWith('sybline.io/'))
                      message: names that begin with sybline.io/ are the operator's
                    maxProperties: 64
                default: {}
              externalService:
                description: A second Service, NAME-external, for clients outside Kubernetes. Add the names or addresses that
                  they dial to tls.extraNames.
                type: object
                x-kubernetes-validations:
                - rule: '!has(self.loadBalancerSourceRanges) || size(self.loadBalancerSourceRanges) == 0 || self.type == ''LoadBalancer'''
                  message: externalService.loadBalancerSourceRanges is only for the type LoadBalancer
                - rule: '!has(self.loadBalancerClass) || size(self.loadBalancerClass) == 0 || self.type == ''LoadBalancer'''
                  message: externalService.loadBalancerClass is only for the type LoadBalancer
                properties:
                  type:
                    description: Type of the Service.
                    type: string
                    enum: [NodePort, LoadBalancer]
                    default: LoadBalancer
                  ipFamilyPolicy:
                    description: With PreferDualStack, the Service gets an IPv4 and an IPv6 address where both are available.
                      Defaults to the primary address family.
                    type: string
                    enum: [SingleStack, PreferDualStack, RequireDualStack]
                  externalTrafficPolicy:
                    description: Local preserves client addresses, which networkPolicy.clients needs for external clients,
                      but only nodes with a member accept connections. With Cluster, the default, members see a node's address.
                      Only for NodePort and LoadBalancer.
                    type: string
                    enum: [Cluster, Local]
                  loadBalancerSourceRanges:
                    description: CIDR ranges that may connect, such as 192.0.2.0/24, if the load balancer supports this. Defaults
                      to all. Only for LoadBalancer.
                    type: array
                    items:
                      type: string
                      minLength: 1
                      maxLength: 64
                    maxItems: 64
                  rest:
                    description: Also exposes REST and the management API. Defaults to false.
                    type: boolean
                  annotations:
                    description: Annotations of the Service, such as those for a load balancer.
                    type: object
                    additionalProperties:
                      type: string
                    x-kubernetes-validations:
                    - rule: self.all(key, !key.startsWith('sybline.io/'))
                      message: names that begin with sybline.io/ are the operator's
                    maxProperties: 64
                  nodePorts:
                    description: Fixed node ports. Kubernetes chooses the others.
                    type: object
                    properties:
                      grpc:
                        description: Node port of gRPC.
                        type: integer
                        minimum: 1
                        maximum: 65535
                      amqp:
                        description: Node port of AMQP.
                        type: integer
                        minimum: 1
                        maximum: 65535
                      rest:
                        description: Node port of REST.
                        type: integer
                        minimum: 1
                        maximum: 65535
                      management:
                        description: Node port of the management API.
                        type: integer
                        minimum: 1
                        maximum: 65535
                  loadBalancerClass:
                    description: The implementation of the load balancer. Kubernetes does not let it change. Only for LoadBalancer.
                    type: string
                    minLength: 1
                    maxLength: 253
              amqp:
                description: The AMQP 0-9-1 listener, for RabbitMQ clients. A change triggers a rolling restart.
                type: object
                properties:
                  enabled:
                    description: Serves AMQP on port 5671, or on 5672 if TLS is disabled. Adds the port to the Services and
                      the NetworkPolicy, and SYB_AMQP_URL to the Secret of each SyblineUser.
                    type: boolean
                    default: false
                  virtualHost:
                    description: Name of the default virtual host, while AMQP is enabled.
                    type: string
                    default: /
                    pattern: ^[!-~]{1,255}$
                  maxConnections:
                    description: Maximum open AMQP connections of each member. Defaults to 10000.
                    type: integer
                    minimum: 1
                    maximum: 50000
                  drainSeconds:
                    description: How long a terminating member waits for the acks of AMQP consumers. The pods' grace period
                      grows with it. Defaults to 20.
                    type: integer
                    minimum: 0
                    maximum: 86400
                  drainTurns:
                    description: In how many turns a terminating member pauses its busy workers, while the others keep working.
                      Each turn has an equal share of drainSeconds. Defaults to 1.
                    type: integer
                    minimum: 1
                    maximum: 10
              management:
                description: RabbitMQ's management HTTP API, for its monitors and autoscalers. A change triggers a rolling
                  restart.
                type: object
                properties:
                  enabled:
                    description: Serves it on port 15671, or on 15672 if TLS is disabled. Adds the port to the NetworkPolicy,
                      and to each Service that has the REST port.
                    type: boolean
                    default: false
              scheduling:
                description: Scheduling constraints of the members, as in a pod spec.
                type: object
                properties:
                  affinity:
                    description: Node and pod affinity. Only podAntiAffinity replaces the preference for separate nodes.
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  topologySpreadConstraints:
                    description: By default, members are spread over zones and nodes where possible. An empty list disables
                      this, and also the Degraded condition for members that share a node.
                    type: array
                    items:
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    maxItems: 16
                  tolerations:
                    description: Tolerations of the pods.
                    type: array
                    items:
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    maxItems: 64
                  nodeSelector:
                    description: Labels that a node must have.
                    type: object
                    additionalProperties:
                      type: string
                    maxProperties: 64
                  priorityClassName:
                    description: PriorityClass of the pods, which decides the eviction order under node pressure.
                    type: string
                    maxLength: 253
              podTemplate:
                description: Additions to each pod. Additions that could endanger a member are rejected.
                type: object
                properties:
                  labels:
                    description: Labels of each pod. The operator's own labels cannot be replaced.
                    type: object
                    additionalProperties:
                      type: string
                    x-kubernetes-validations:
                    - rule: self.all(key, !key.startsWith('sybline.io/'))
                      message: names that begin with sybline.io/ are the operator's
                    maxProperties: 64
                  annotations:
                    description: Annotations of each pod.
                    type: object
                    additionalProperties:
                      type: string
                    x-kubernetes-validations:
                    - rule: self.all(key, !key.startsWith('sybline.io/'))
                      message: names that begin with sybline.io/ are the operator's
                    maxProperties: 64
                  env:
                    description: Environment variables of the broker container, such as a proxy or a time zone. Broker settings
                      are rejected here; use spec.config.
                    type: array
                    items:
                      type: object
                      required: [name]
                      x-kubernetes-preserve-unknown-fields: true
                      x-kubernetes-validations:
                      - rule: '!self.name.startsWith(''SYBLINE_'') && !self.name.startsWith(''PYTHON'')'
                        message: variables that begin with SYBLINE_ or PYTHON are the operator's; use spec.config
                      - rule: '!(self.name in [''ADDRESSES'', ''APPEND_TIMEOUT'', ''BATCH_LIMIT'', ''CACHE_LIMIT'', ''CLUSTER_SECRET'',
                          ''CLUSTER_SECRET_FILE'', ''DATA_DIR'', ''ELECTION_TIMEOUT'', ''HEADLESS_SERVICE'', ''HEARTBEAT_TIMEOUT'',
                          ''HOSTNAME'', ''HOST_IP'', ''K8S_AUTO'', ''LEADER_LEASE_TIMEOUT'', ''LISTEN_HOST'', ''NODES'', ''NODE_TTL'',
                          ''PROM_PORT'', ''RAFT_BATCH_LIMIT'', ''RAFT_NODE_ID'', ''RAFT_PORT'', ''RAFT_VOL_DIR'', ''REDIS_DATABASE'',
                          ''REDIS_IP'', ''REDIS_MODE'', ''REDIS_PASSWORD'', ''REDIS_PASSWORD_FILE'', ''REDIS_PREFIX'', ''REDIS_TLS'',
                          ''REDIS_USERNAME'', ''REPLICA_COUNT'', ''SALT'', ''SALT_FILE'', ''SERVER_PORT'', ''SNAPSHOT_RETENTION_COUNT'',
                          ''SNAPSHOT_THRESHOLD'', ''STATEFULSET_NAME'', ''STREAM_BUILD_ATTEMPTS'', ''STREAM_BUILD_TIMEOUT'',
                          ''TLS_CERT_DIR'', ''TLS_CLIENT_AUTH'', ''TLS_ENABLED'', ''TLS_VERIFY_SKIP'', ''TOKEN_DURATION''])'
                        message: the broker reads this variable as a setting; use spec.config
                      properties:
                        name:
                          description: Name of the variable.
                          type: string
                          minLength: 1
                          maxLength: 253
                    maxItems: 64
                  containers:
                    description: Sidecar containers, such as a log shipper. They run with the broker's restrictions, and cannot
                      mount its volume or Secrets.
                    type: array
                    items:
                      type: object
                      required: [name, image]
                      x-kubernetes-preserve-unknown-fields: true
                      x-kubernetes-validations:
                      - rule: self.name != 'broker'
                        message: the container broker is the operator's
                      properties:
                        name:
                          description: Name of the container.
                          type: string
                          minLength: 1
                          maxLength: 63
                        image:
                          description: Image of the container.
                          type: string
                          minLength: 1
                          maxLength: 500
                        resources:
                          description: Resources of the container.
                          type: object
                          properties:
                            requests:
                              description: Resource requests, such as cpu, memory or ephemeral-storage.
                              type: object
                              additionalProperties:
                                x-kubernetes-int-or-string: true
                                anyOf:
                                - type: integer
                                - type: string
                                pattern: ^[0-9]+(\.[0-9]+)?(m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                              maxProperties: 16
                            limits:
                              description: Resource limits. A container that exceeds its memory limit is killed. A CPU limit
                                may make a member miss elections.
                              type: object
                              additionalProperties:
                                x-kubernetes-int-or-string: true
                                anyOf:
                                - type: integer
                                - type: string
                                pattern: ^[0-9]+(\.[0-9]+)?(m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                              maxProperties: 16
                        ports:
                          description: Ports of the container. The NetworkPolicy opens them to the peers that may reach the
                            client or metrics ports.
                          type: array
                          items:
                            type: object
                            required: [containerPort]
                            x-kubernetes-preserve-unknown-fields: true
                            x-kubernetes-validations:
                            - rule: '!has(self.hostPort) || self.hostPort == 0'
                              message: a sidecar container may not set hostPort
                            - rule: '!(self.containerPort in [2221, 7878, 1111]) && (!has(self.name) || !(self.name in [''grpc'',
                                ''http'', ''peer'']))'
                              message: this port is the broker's
                            properties:
                              name:
                                description: Name of the port.
                                type: string
                                maxLength: 15
                              containerPort:
                                description: Number of the port.
                                type: integer
                                minimum: 1
                                maximum: 65535
                              hostPort:
                                description: Not allowed.
                                type: integer
                                format: int32
                          maxItems: 16
                        volumeMounts:
                          description: Mounts of volumes from podTemplate.volumes. Other volumes are rejected.
                          type: array
                          items:
                            type: object
                            required: [name, mountPath]
                            x-kubernetes-preserve-unknown-fields: true
                            x-kubernetes-validations:
                            - rule: '!(self.name in [''admin'', ''config'', ''data'', ''peer'', ''recovery'', ''seed'', ''tls'',
                                ''tmp''])'
                              message: this volume is the operator's
                            properties:
                              name:
                                description: Name of the volume.
                                type: string
                                minLength: 1
                                maxLength: 63
                              mountPath:
                                description: Path of the volume in the container.
                                type: string
                                minLength: 1
                                maxLength: 1024
                          maxItems: 32
                        securityContext:
                          description: Further restrictions of the container. Values that add privileges are rejected.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          x-kubernetes-validations:
                          - rule: (!has(self.privileged) || !self.privileged) && (!has(self.allowPrivilegeEscalation) || !self.allowPrivilegeEscalation)
                              && (!has(self.runAsNonRoot) || self.runAsNonRoot) && (!has(self.runAsUser) || self.runAsUser
                              != 0) && (!has(self.procMount) || self.procMount == 'Default') && (!has(self.seccompProfile)
                              || !has(self.seccompProfile.type) || self.seccompProfile.type != 'Unconfined') && (!has(self.capabilities)
                              || !has(self.capabilities.add) || self.capabilities.add.all(name, name == 'NET_BIND_SERVICE'))
                            message: a sidecar container must meet the restricted pod security standard
                          - rule: '!has(self.readOnlyRootFilesystem) || self.readOnlyRootFilesystem'
                            message: a sidecar container must have a read-only root file system; mount an emptyDir where it
                              writes
                          properties:
                            privileged:
                              description: Must not be true.
                              type: boolean
                            allowPrivilegeEscalation:
                              description: Must not be true.
                              type: boolean
                            runAsNonRoot:
                              description: Must not be false.
                              type: boolean
                            runAsUser:
                              description: Any user except 0.
                              type: integer
                              format: int64
                            readOnlyRootFilesystem:
                              description: Must not be false. Mount an emptyDir where the container writes.
                              type: boolean
                            procMount:
                              description: Must be Default.
                              type: string
                              maxLength: 32
                            seccompProfile:
                              description: The seccomp profile. Unconfined is rejected.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                type:
                                  description: RuntimeDefault or Localhost.
                                  type: string
                                  maxLength: 32
                            capabilities:
                              description: Linux capabilities, as for a pod. Only NET_BIND_SERVICE may be added.
                              type: object
                              properties:
                                add:
                                  description: Capabilities to add. By default the container has none.
                                  type: array
                                  items:
                                    type: string
                                    maxLength: 32
                                  maxItems: 8
                                drop:
                                  description: Capabilities to drop. All are dropped in any case.
                                  type: array
                                  items:
                                    type: string
                                    maxLength: 32
                                  maxItems: 8
                    maxItems: 8
                  volumes:
                    description: Volumes for the sidecars. They cannot replace the members' own volumes, or use hostPath.
                    type: array
                    items:
                      type: object
                      required: [name]
                      x-kubernetes-preserve-unknown-fields: true
                      x-kubernetes-validations:
                      - rule: '!(self.name in [''admin'', ''config'', ''data'', ''peer'', ''recovery'', ''seed'', ''tls'',
                          ''tmp''])'
                        message: this volume is the operator's
                      - rule: '!has(self.hostPath)'
                        message: hostPath volumes are not allowed
                      properties:
                        name:
                          description: Name of the volume.
                          type: string
                          minLength: 1
                          maxLength: 63
                        hostPath:
                          description: Not allowed.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                    maxItems: 16
                  runtimeClassName:
                    description: A RuntimeClass for the pods.
                    type: string
                    maxLength: 253
                default: {}
              tls:
                description: TLS for all listeners. Certificates are renewed and rotated without a restart.
                type: object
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
                  message: tls.renewBefore must be at least 5m, because members and clients need some minutes to get a new
                    certificate
                - rule: duration(self.duration) < duration(self.caDuration)
                  message: tls.duration must be less than tls.caDuration
                properties:
                  mode:
                    description: Source of the certificates. SelfSigned uses the operator's own CA, CertManager uses issuerRef,
                      and Secret uses secretName. Disabled turns TLS off. TLS cannot be enabled or disabled later.
                    type: string
                    enum: [SelfSigned, CertManager, Secret, Disabled]
                    default: SelfSigned
                  issuerRef:
                    description: The issuer of cert-manager that signs the certificates.
                    type: object
                    required: [name]
                    properties:
                      name:
                        description: Name of the issuer.
                        type: string
                        minLength: 1
                        maxLength: 253
                      kind:
                        description: Issuer, ClusterIssuer, or a kind of another group.
                        type: string
                        default: Issuer
                        maxLength: 63
                      group:
                        description: API group of the kind.
                        type: string
                        default: cert-manager.io
                        maxLength: 253
                  secretName:
                    description: A Secret with tls.crt, tls.key and ca.crt. The certificate needs the names that docs/operations/certificates.md
                      lists.
                    type: string
                    minLength: 1
                    maxLength: 253
                  clientAuth:
                    description: With Required, every client needs a certificate of the same CA, or of clientCASecretRef.
                    type: string
                    enum: [Required, None]
                    default: None
                  clientLogin:
                    description: The name in a client certificate that logs in as a user. Whoever gets a certificate of the
                      CA can then choose a user. By default, a certificate is no login.
                    type: string
                    enum: [CommonName, DistinguishedName, DNS, Email, URI]
                  clientCASecretRef:
                    description: Secret with the CAs that sign the certificates of clients. Only those can then log in by
                      clientLogin.
                    type: object
                    required: [name]
                    properties:
                      name:
                        description: Name of the Secret.
                        type: string
                        minLength: 1
                        maxLength: 253
                      key:
                        description: Key of the CAs in the Secret.
                        type: string
                        default: ca.crt
                        minLength: 1
                        maxLength: 253
                  extraNames:
                    description: Additional host names or addresses, without ports, at which clients reach the Service.
                    type: array
                    items:
                      type: string
                      minLength: 1
                      maxLength: 253
                      pattern: ^((\*\.)?[A-Za-z0-9_]([A-Za-z0-9_-]*[A-Za-z0-9])?(\.[A-Za-z0-9_]([A-Za-z0-9_-]*[A-Za-z0-9])?)*|([0-9A-Fa-f]{1,4}:){7}[0-9A-Fa-f]{1,4}|([0-9A-Fa-f]{1,4}:){6}[0-9]{1,3}(\.[0-9]{1,3}){3}|([0-9A-Fa-f]{1,4}(:[0-9A-Fa-f]{1,4}){0,6})?::([0-9A-Fa-f]{1,4}:){0,6}([0-9A-Fa-f]{1,4}|[0-9]{1,3}(\.[0-9]{1,3}){3})?)$
                    maxItems: 32
                  duration:
                    description: How long a certificate is valid, as in 2160h.
                    type: string
                    default: 2160h
                    pattern: ^[0-9]{1,6}(h|m|s)$
                  renewBefore:
                    description: How long before expiry a certificate is renewed; at least 5m.
                    type: string
                    default: 720h
                    pattern: ^[0-9]{1,6}(h|m|s)$
                  caDuration:
                    description: How long a CA of the operator is valid. The operator replaces it in two phases, before a
                      certificate could be valid for longer than the CA.
                    type: string
                    default: 87600h
                    pattern: ^[0-9]{1,6}(h|m|s)$
                  rotateCA:
                    description: Set a new value to rotate the CA. Only with SelfSigned.
                    type: string
                    maxLength: 63
                default:
                  mode: SelfSigned
                  duration: 2160h
                  renewBefore: 720h
                  caDuration: 87600h
              restarts:
                description: When rolling restarts may run. Restarts caused by an operator upgrade always wait for an approval
                  or a maintenance window.
                type: object
                properties:
                  policy:
                    description: With Automatic, a spec change restarts members at once, or in the next window if windows
                      are set. With Approval, the restart waits for the annotation sybline.io/approve-restart, or for a window.
                    type: string
                    enum: [Automatic, Approval]
                    default: Automatic
                  windows:
                    description: Weekly maintenance windows for pending restarts. Members that remain when a window closes
                      wait for the next one, or for an approval.
                    type: array
                    items:
                      type: object
                      required: [start, hours]
                      properties:
                        days:
                          description: Days on which the window opens. Defaults to every day.
                          type: array
                          items:
                            type: string
                            enum: [Mon, Tue, Wed, Thu, Fri, Sat, Sun]
                          maxItems: 7
                        start:
                          description: Local time at which the window opens, such as 02:30.
                          type: string
                          pattern: ^([01][0-9]|2[0-3]):[0-5][0-9]$
                        hours:
                          description: Length of the window in hours.
                          type: integer
                          minimum: 1
                          maximum: 24
                        timeZone:
                          description: Time zone of start, such as Europe/Berlin. Defaults to UTC.
                          type: string
                          maxLength: 63
                    maxItems: 16
                default: {}
              monitoring:
                description: Settings for the Prometheus operator.
                type: object
                properties:
                  podMonitor:
                    description: Creates a PodMonitor. The Monitored condition reports if its CRD is missing.
                    type: boolean
                    default: false
                  secretName:
                    description: A Secret with the certificate that Prometheus presents to members, as tls.crt and tls.key.
                      Members must trust its CA. Needed with config.metrics.require_client_cert.
                    type: string
                    minLength: 1
                    maxLength: 253
                  labels:
                    description: Labels of the PodMonitor, by which Prometheus selects it.
                    type: object
                    additionalProperties:
                      type: string
                    x-kubernetes-validations:
                    - rule: self.all(key, !key.startsWith('sybline.io/'))
                      message: names that begin with sybline.io/ are the operator's
                    maxProperties: 64
                  interval:
                    description: Scrape interval.
                    type: string
                    default: 30s
                    pattern: ^[1-9][0-9]{0,3}(s|m)$
                default: {}
              networkPolicy:
                description: Restricts who may connect to the members. Members and the operator are always allowed.
                type: object
                properties:
                  enabled:
                    description: Creates a NetworkPolicy. Without it, every pod can reach every port, including the peer port.
                    type: boolean
                    default: true
                  clients:
                    description: NetworkPolicy peers that may reach the gRPC, REST, AMQP and management ports. If absent,
                      all are allowed; an empty list allows none.
                    type: array
                    items:
                      type: object
                      x-kubernetes-validations:
                      - rule: has(self.ipBlock) != (has(self.podSelector) || has(self.namespaceSelector))
                        message: a peer is either an ipBlock, or has a podSelector or a namespaceSelector
                      properties:
                        podSelector:
                          description: Pods with these labels, in this namespace or in the namespaces of namespaceSelector.
                            An empty selector means all pods.
                          type: object
                          properties:
                            matchLabels:
                              description: Labels with these values.
                              type: object
                              additionalProperties:
                                type: string
                              maxProperties: 64
                            matchExpressions:
                              description: Conditions on labels, all of which must be true.
                              type: array
                              items:
                                type: object
                                required: [key, operator]
                                properties:
                                  key:
                                    description: Key of the label.
                                    type: string
                                    minLength: 1
                                    maxLength: 317
                                  operator:
                                    description: Relation of the label to the values.
                                    type: string
                                    enum: [In, NotIn, Exists, DoesNotExist]
                                  values:
                                    description: The values to compare with, for In and NotIn.
                                    type: array
                                    items:
                                      type: string
                                      maxLength: 63
                                    maxItems: 64
                              maxItems: 16
                        namespaceSelector:
                          description: Namespaces with these labels. An empty selector means all namespaces.
                          type: object
                          properties:
                            matchLabels:
                              description: Labels with these values.
                              type: object
                              additionalProperties:
                                type: string
                              maxProperties: 64
                            matchExpressions:
                              description: Conditions on labels, all of which must be true.
                              type: array
                              items:
                                type: object
                                required: [key, operator]
                                properties:
                                  key:
                                    description: Key of the label.
                                    type: string
                                    minLength: 1
                                    maxLength: 317
                                  operator:
                                    description: Relation of the label to the values.
                                    type: string
                                    enum: [In, NotIn, Exists, DoesNotExist]
                                  values:
                                    description: The values to compare with, for In and NotIn.
                                    type: array
                                    items:
                                      type: string
                                      maxLength: 63
                                    maxItems: 64
                              maxItems: 16
                        ipBlock:
                          description: Addresses outside of Kubernetes.
                          type: object
                          required: [cidr]
                          properties:
                            cidr:
                              description: A range of addresses, such as 192.0.2.0/24.
                              type: string
                              minLength: 1
                              maxLength: 64
                            except:
                              description: Parts of cidr that may not connect.
                              type: array
                              items:
                                type: string
                                maxLength: 64
                              maxItems: 16
                    maxItems: 32
                  metrics:
                    description: NetworkPolicy peers that may scrape the metrics. If absent, all are allowed; an empty list
                      allows none. The metrics port also serves REST if clients is absent or includes all of these peers.
                    type: array
                    items:
                      type: object
                      x-kubernetes-validations:
                      - rule: has(self.ipBlock) != (has(self.podSelector) || has(self.namespaceSelector))
                        message: a peer is either an ipBlock, or has a podSelector or a namespaceSelector
                      properties:
                        podSelector:
                          description: Pods with these labels, in this namespace or in the namespaces of namespaceSelector.
                            An empty selector means all pods.
                          type: object
                          properties:
                            matchLabels:
                              description: Labels with these values.
                              type: object
                              additionalProperties:
                                type: string
                              maxProperties: 64
                            matchExpressions:
                              description: Conditions on labels, all of which must be true.
                              type: array
                              items:
                                type: object
                                required: [key, operator]
                                properties:
                                  key:
                                    description: Key of the label.
                                    type: string
                                    minLength: 1
                                    maxLength: 317
                                  operator:
                                    description: Relation of the label to the values.
                                    type: string
                                    enum: [In, NotIn, Exists, DoesNotExist]
                                  values:
                                    description: The values to compare with, for In and NotIn.
                                    type: array
                                    items:
                                      type: string
                                      maxLength: 63
                                    maxItems: 64
                              maxItems: 16
                        namespaceSelector:
                          description: Namespaces with these labels. An empty selector means all namespaces.
                          type: object
                          properties:
                            matchLabels:
                              description: Labels with these values.
                              type: object
                              additionalProperties:
                                type: string
                              maxProperties: 64
                            matchExpressions:
                              description: Conditions on labels, all of which must be true.
                              type: array
                              items:
                                type: object
                                required: [key, operator]
                                properties:
                                  key:
                                    description: Key of the label.
                                    type: string
                                    minLength: 1
                                    maxLength: 317
                                  operator:
                                    description: Relation of the label to the values.
                                    type: string
                                    enum: [In, NotIn, Exists, DoesNotExist]
                                  values:
                                    description: The values to compare with, for In and NotIn.
                                    type: array
                                    items:
                                      type: string
                                      maxLength: 63
                                    maxItems: 64
                              maxItems: 16
                        ipBlock:
                          description: Addresses outside of Kubernetes.
                          type: object
                          required: [cidr]
                          properties:
                            cidr:
                              description: A range of addresses, such as 192.0.2.0/24.
                              type: string
                              minLength: 1
                              maxLength: 64
                            except:
                              description: Parts of cidr that may not connect.
                              type: array
                              items:
                                type: string
                                maxLength: 64
                              maxItems: 16
                    maxItems: 32
                default: {}
              console:
                description: The web console. It is stateless, and may restart at any time.
                type: object
                properties:
                  enabled:
                    description: Deploys the console. Reach it with `kubectl port-forward svc/<name>-console 8080`.
                    type: boolean
                    default: false
                  secretName:
                    description: Secret with the client certificate that the console presents to members, in tls.crt and tls.key.
                      Required if tls.clientAuth is Required.
                    type: string
                    minLength: 1
                    maxLength: 253
                  resources:
                    description: Compute resources of the console. Defaults to the members' limits, and requests of 20m CPU
                      and 64Mi memory.
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  oidc:
                    description: Single sign-on with the provider in spec.oidc.
                    type: object
                    required: [clientId]
                    properties:
                      clientId:
                        description: Client ID. Register the console's URL, with a trailing slash, as its redirect URI.
                        type: string
                        maxLength: 512
                        pattern: ^[!-~]+$
                      clientSecretRef:
                        description: Secret with the client secret. A public client has none.
                        type: object
                        required: [name]
                        properties:
                          name:
                            description: Name of the Secret.
                            type: string
                            minLength: 1
                            maxLength: 253
                          key:
                            description: Key of the client secret in the Secret.
                            type: string
                            default: client-secret
                            minLength: 1
                            maxLength: 253
                      scopes:
                        description: Scopes to request besides openid.
                        type: array
                        items:
                          type: string
                          maxLength: 512
                          pattern: ^[!-~]+$
                        maxItems: 64
                      token:
                        description: Which token the console logs in with.
                        type: string
                        enum: [Access, ID]
                        default: Access
                      issuer:
                        description: URL of the provider, as in its discovery document. Defaults to spec.oidc.issuer.
                        type: string
                        maxLength: 512
                        pattern: ^[!-~]+$
                      parameters:
                        description: Further parameters of the authorization request, such as audience.
                        type: object
                        additionalProperties:
                          type: string
                          maxLength: 512
                        maxProperties: 16
                      proxyUrl:
                        description: HTTP proxy through which the console reaches the provider, such as http://proxy:3128.
                        type: string
                        pattern: ^http://[!-~]+$
                        maxLength: 512
                  ingress:
                    description: An Ingress for browsers outside of the cluster.
                    type: object
                    properties:
                      host:
                        description: Host name, such as console.example.com. Without it, no Ingress is created.
                        type: string
                        minLength: 1
                        maxLength: 253
                      path:
                        description: Path prefix of the console, such as /sybline. The controller need not strip it. Defaults
                          to /.
                        type: string
                        pattern: ^(/[A-Za-z0-9_~-][A-Za-z0-9._~-]*)*/?$
                        minLength: 1
                        maxLength: 253
                      https:
                        description: Accepts logins over HTTPS only. Defaults to true, which tlsSecretName enforces. Set it
                          to false only on a network that you trust.
                        type: boolean
                      className:
                        description: IngressClass. Defaults to the default class.
                        type: string
                        minLength: 1
                        maxLength: 253
                      tlsSecretName:
                        description: Secret with the certificate for the host.
                        type: string
                        minLength: 1
                        maxLength: 253
                      annotations:
                        description: Annotations of the Ingress, for its controller.
                        type: object
                        additionalProperties:
                          type: string
                        maxProperties: 64
                    default: {}
                default: {}
              tenants:
                description: Other namespaces whose resources this cluster accepts. A namespace may have several entries.
                  A change restarts no member.
                type: array
                items:
                  type: object
                  required: [namespace, prefix]
                  properties:
                    namespace:
                      description: Name of the namespace.
                      type: string
                      maxLength: 63
                      pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                    vhost:
                      description: The virtual host in which the entry applies. Defaults to the default one.
                      type: string
                      maxLength: 255
                      pattern: ^[^\x00-\x1f]+$
                    prefix:
                      description: Its queues, routing keys and permissions must begin with this text. End it with a separator,
                        as in "shop.", because "shop" also matches "shopping". An empty prefix allows every name.
                      type: string
                      maxLength: 128
                      pattern: ^[^,*\s]*$
                maxItems: 1000
              backup:
                description: Online backups to S3, on a schedule and for each SyblineBackup. Changing it restarts no member.
                type: object
                required: [s3]
                properties:
                  s3:
                    description: Where backups are stored.
                    type: object
                    required: [url]
                    x-kubernetes-validations:
                    - rule: has(self.secretName) || has(self.serviceAccountName)
                      message: name the credentials in secretName, or a ServiceAccount with a role in serviceAccountName
                    properties:
                      url:
                        description: The location, as s3://BUCKET/PREFIX. The bucket must exist.
                        type: string
                        maxLength: 512
                        pattern: ^s3://[A-Za-z0-9][A-Za-z0-9_.-]+(/\S*)?$
                      secretName:
                        description: Secret with the keys AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and optionally AWS_SESSION_TOKEN.
                          Only Jobs read it, not members.
                        type: string
                        maxLength: 253
                        pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                      serviceAccountName:
                        description: ServiceAccount of the Jobs, for a role through IRSA or EKS Pod Identity. Its pods get
                          no token for the Kubernetes API.
                        type: string
                        maxLength: 253
                        pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                      endpoint:
                        description: URL of the S3 server. Defaults to Amazon S3.
                        type: string
                        maxLength: 512
                        pattern: ^https?://[^\s/@]+(/\S*)?$
                      region:
                        description: Region of the bucket.
                        type: string
                        default: us-east-1
                        maxLength: 63
                        pattern: ^[A-Za-z0-9-]+$
                      addressingStyle:
                        description: Whether the bucket is in the path or in the host name. Defaults to Path with an endpoint,
                          otherwise to Virtual.
                        type: string
                        enum: [Path, Virtual]
                      caSecretRef:
                        description: CAs that verify the S3 server, instead of the public ones.
                        type: object
                        required: [name]
                        properties:
                          name:
                            description: Name of the Secret.
                            type: string
                            maxLength: 253
                            pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                          key:
                            description: Key of the PEM file.
                            type: string
                            default: ca.crt
                            maxLength: 253
                            pattern: ^[-._a-zA-Z0-9]+$
                      encryptionKeySecretRef:
                        description: Key that encrypts backups before the upload. Without a copy of it, they cannot be restored.
                        type: object
                        required: [name]
                        properties:
                          name:
                            description: Name of the Secret.
                            type: string
                            maxLength: 253
                            pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                          key:
                            description: Key of the value, which has at least 32 random characters.
                            type: string
                            default: key
                            maxLength: 253
                            pattern: ^[-._a-zA-Z0-9]+$
                  schedule:
                    description: 'When to back up, as in a CronJob: five fields such as "0 3 * * *", or @daily. If absent,
                      backups are taken only on request.'
                    type: string
                    x-kubernetes-validations:
                    - rule: self.matches('^(@.+|[^ ]+( +[^ ]+){4})$')
                      message: a schedule has five fields (minute, hour, day, month, weekday), or is a name such as @daily
                    maxLength: 128
                  verifySchedule:
                    description: When to check that the latest backup restores. Each check downloads the whole backup.
                    type: string
                    x-kubernetes-validations:
                    - rule: self.matches('^(@.+|[^ ]+( +[^ ]+){4})$')
                      message: a schedule has five fields (minute, hour, day, month, weekday), or is a name such as @daily
                    maxLength: 128
                  timeZone:
                    description: Time zone of the schedules, such as Europe/Berlin.
                    type: string
                    default: UTC
                    maxLength: 64
                  suspend:
                    description: Suspends the schedules.
                    type: boolean
                    default: false
                  final:
                    description: With spec.hibernate, disconnects all clients and takes a final backup, for a move. The cluster
                      then wakes only if the annotation sybline.io/discard-final-backup has that backup's id.
                    type: boolean
                  keep:
                    description: Number of newest backups to keep, scheduled and requested ones together. Those of a cluster
                      that this one was restored from are never deleted.
                    type: integer
                    default: 14
                    minimum: 1
                    maximum: 10000
                  keepFor:
                    description: Also keeps every backup that is younger than this, such as 30d. Defaults to 1d, unless keep
                      is below 14.
                    type: string
                    pattern: ^[1-9][0-9]{0,4}[dh]$
                  keepHourly:
                    description: Also keeps one backup for each of the last so many hours.
                    type: integer
                    minimum: 1
                    maximum: 1000
                  keepDaily:
                    description: Also keeps one backup for each of the last so many days, in UTC. Defaults to 14, unless keep
                      is below 14.
                    type: integer
                    minimum: 1
                    maximum: 1000
                  rateMiBPerSecond:
                    description: Rate limit of a backup.
                    type: integer
                    default: 64
                    minimum: 1
                    maximum: 100000
                  timeout:
                    description: A backup or a verification fails after this time.
                    type: string
                    default: 6h
                    pattern: ^[1-9][0-9]{0,4}[hms]$
                  maxAge:
                    description: With a schedule, the condition BackedUp and an alert report a last backup that is older than
                      this. Raise it if you back up less often than daily.
                    type: string
                    default: 26h
                    pattern: ^[1-9][0-9]{0,4}[hms]$
                  certificateSecretName:
                    description: Secret with tls.crt and tls.key for the backup Jobs. Required if tls.clientAuth is Required.
                    type: string
                    maxLength: 253
                    pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                  resources:
                    description: Compute resources of the Jobs, unless jobTemplate has some.
                    type: object
                    properties:
                      requests:
                        description: Resource requests, such as cpu, memory or ephemeral-storage.
                        type: object
                        additionalProperties:
                          x-kubernetes-int-or-string: true
                          anyOf:
                          - type: integer
                          - type: string
                          pattern: ^[0-9]+(\.[0-9]+)?(m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                        maxProperties: 16
                      limits:
                        description: Resource limits. A container that exceeds its memory limit is killed. A CPU limit may
                          make a member miss elections.
                        type: object
                        additionalProperties:
                          x-kubernetes-int-or-string: true
                          anyOf:
                          - type: integer
                          - type: string
                          pattern: ^[0-9]+(\.[0-9]+)?(m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                        maxProperties: 16
              bootstrap:
                description: How a new cluster begins. It has no effect on a cluster that has disks.
                type: object
                properties:
                  from:
                    description: Restores a backup instead of starting empty. The source cluster may have had another name,
                      but must have had the same pepper.
                    type: object
                    properties:
                      s3:
                        description: Where the backup is stored. Defaults to backup.s3.
                        type: object
                        required: [url]
                        x-kubernetes-validations:
                        - rule: has(self.secretName) || has(self.serviceAccountName)
                          message: name the credentials in secretName, or a ServiceAccount with a role in serviceAccountName
                        properties:
                          url:
                            description: The location, as s3://BUCKET/PREFIX. The bucket must exist.
                            type: string
                            maxLength: 512
                            pattern: ^s3://[A-Za-z0-9][A-Za-z0-9_.-]+(/\S*)?$
                          secretName:
                            description: Secret with the keys AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and optionally AWS_SESSION_TOKEN.
                              Only Jobs read it, not members.
                            type: string
                            maxLength: 253
                            pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                          serviceAccountName:
                            description: ServiceAccount of the Jobs, for a role through IRSA or EKS Pod Identity. Its pods
                              get no token for the Kubernetes API.
                            type: string
                            maxLength: 253
                            pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                          endpoint:
                            description: URL of the S3 server. Defaults to Amazon S3.
                            type: string
                            maxLength: 512
                            pattern: ^https?://[^\s/@]+(/\S*)?$
                          region:
                            description: Region of the bucket.
                            type: string
                            default: us-east-1
                            maxLength: 63
                            pattern: ^[A-Za-z0-9-]+$
                          addressingStyle:
                            description: Whether the bucket is in the path or in the host name. Defaults to Path with an endpoint,
                              otherwise to Virtual.
                            type: string
                            enum: [Path, Virtual]
                          caSecretRef:
                            description: CAs that verify the S3 server, instead of the public ones.
                            type: object
                            required: [name]
                            properties:
                              name:
                                description: Name of the Secret.
                                type: string
                                maxLength: 253
                                pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                              key:
                                description: Key of the PEM file.
                                type: string
                                default: ca.crt
                                maxLength: 253
                                pattern: ^[-._a-zA-Z0-9]+$
                          encryptionKeySecretRef:
                            description: Key that encrypts backups before the upload. Without a copy of it, they cannot be
                              restored.
                            type: object
                            required: [name]
                            properties:
                              name:
                                description: Name of the Secret.
                                type: string
                                maxLength: 253
                                pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                              key:
                                description: Key of the value, which has at least 32 random characters.
                                type: string
                                default: key
                                maxLength: 253
                                pattern: ^[-._a-zA-Z0-9]+$
                      backup:
                        description: Id of the backup, or latest.
                        type: string
                        default: latest
                        maxLength: 64
                        pattern: ^(latest|([0-9a-f]{16}/)?[0-9]{8}T[0-9]{6}Z-[0-9]+)$
                      clusterId:
                        description: Source cluster as NAMESPACE.NAME. Defaults to this cluster or, if s3 names another location
                          than backup.s3, to the only cluster there.
                        type: string
                        maxLength: 253
                        pattern: ^\S+$
                      ifNone:
                        description: What happens if the location has no backup of this cluster. Empty starts an empty cluster,
                          so that the same manifest serves for the first installation. An unreachable store always fails.
                        type: string
                        enum: [Fail, Empty]
                        default: Fail
                      suspendExpiry:
                        description: Keeps TTLs, queue expiry and retention from deleting messages until `sybline expiry resume`
                          is run.
                        type: boolean
                      timeout:
                        description: The Job fails after this time, and the next one resumes its download. Defaults to 6h.
                        type: string
                        pattern: ^[1-9][0-9]{0,4}[hms]$
              jobTemplate:
                description: Additions to the pods that take, verify and restore backups. They also get the annotations of
                  podTemplate, and its labels that control sidecar injection.
                type: object
                properties:
                  labels:
                    description: Labels of each pod. The operator's own labels cannot be replaced.
                    type: object
                    additionalProperties:
                      type: string
                    x-kubernetes-validations:
                    - rule: self.all(key, !key.startsWith('sybline.io/'))
                      message: names that begin with sybline.io/ are the operator's
                    maxProperties: 64
                  annotations:
                    description: Annotations of each pod.
                    type: object
                    additionalProperties:
                      type: string
                    x-kubernetes-validations:
                    - rule: self.all(key, !key.startsWith('sybline.io/'))
                      message: names that begin with sybline.io/ are the operator's
                    maxProperties: 64
                  env:
                    description: Environment variables, such as HTTPS_PROXY and NO_PROXY. Members are reached without the
                      proxy.
                    type: array
                    items:
                      type: object
                      required: [name]
                      x-kubernetes-preserve-unknown-fields: true
                      x-kubernetes-validations:
                      - rule: '!self.name.startsWith(''SYBLINE_'') && !self.name.startsWith(''PYTHON'')'
                        message: variables that begin with SYBLINE_ or PYTHON are the operator's; use spec.config
                      - rule: '!(self.name in [''ADDRESSES'', ''APPEND_TIMEOUT'', ''BATCH_LIMIT'', ''CACHE_LIMIT'', ''CLUSTER_SECRET'',
                          ''CLUSTER_SECRET_FILE'', ''DATA_DIR'', ''ELECTION_TIMEOUT'', ''HEADLESS_SERVICE'', ''HEARTBEAT_TIMEOUT'',
                          ''HOSTNAME'', ''HOST_IP'', ''K8S_AUTO'', ''LEADER_LEASE_TIMEOUT'', ''LISTEN_HOST'', ''NODES'', ''NODE_TTL'',
                          ''PROM_PORT'', ''RAFT_BATCH_LIMIT'', ''RAFT_NODE_ID'', ''RAFT_PORT'', ''RAFT_VOL_DIR'', ''REDIS_DATABASE'',
                          ''REDIS_IP'', ''REDIS_MODE'', ''REDIS_PASSWORD'', ''REDIS_PASSWORD_FILE'', ''REDIS_PREFIX'', ''REDIS_TLS'',
                          ''REDIS_USERNAME'', ''REPLICA_COUNT'', ''SALT'', ''SALT_FILE'', ''SERVER_PORT'', ''SNAPSHOT_RETENTION_COUNT'',
                          ''SNAPSHOT_THRESHOLD'', ''STATEFULSET_NAME'', ''STREAM_BUILD_ATTEMPTS'', ''STREAM_BUILD_TIMEOUT'',
                          ''TLS_CERT_DIR'', ''TLS_CLIENT_AUTH'', ''TLS_ENABLED'', ''TLS_VERIFY_SKIP'', ''TOKEN_DURATION''])'
                        message: the broker reads this variable as a setting; use spec.config
                      properties:
                        name:
                          description: Name of the variable.
                          type: string
                          minLength: 1
                          maxLength: 253
                    maxItems: 64
                  resources:
                    description: Compute resources. Defaults to the members' limits, and requests of 50m CPU and 128Mi memory.
                    type: object
                    properties:
                      requests:
                        description: Resource requests, such as cpu, memory or ephemeral-storage.
                        type: object
                        additionalProperties:
                          x-kubernetes-int-or-string: true
                          anyOf:
                          - type: integer
                          - type: string
                          pattern: ^[0-9]+(\.[0-9]+)?(m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                        maxProperties: 16
                      limits:
                        description: Resource limits. A container that exceeds its memory limit is killed. A CPU limit may
                          make a member miss elections.
                        type: object
                        additionalProperties:
                          x-kubernetes-int-or-string: true
                          anyOf:
                          - type: integer
                          - type: string
                          pattern: ^[0-9]+(\.[0-9]+)?(m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$
                        maxProperties: 16
              paused:
                description: Pauses reconciliation. Members keep serving.
                type: boolean
                default: false
              hibernate:
                description: Stops all pods and suspends the backups. The disks stay, with all messages.
                type: boolean
          status:
            description: Most recently observed state of the cluster.
            type: object
            properties:
              observedGeneration:
                description: Generation of the resource that this status describes.
                type: integer
                format: int64
              observedAt:
                description: When the operator last wrote this status, which it does at least once a minute. If it is older
                  than two minutes, no operator is running, and the status may be wrong.
                type: string
                format: date-time
              phase:
                description: Current state, in one sentence.
                type: string
              nextStep:
                description: The step in progress, or what the operator is waiting for. Empty when the cluster is up to date.
                type: string
              image:
                description: The broker's image that pods are created with.
                type: string
              replicas:
                description: Number of pods.
                type: integer
              readyReplicas:
                description: Number of ready pods.
                type: integer
              selector:
                description: Label selector of the pods. The scale subresource needs it.
                type: string
              clusterUid:
                description: Random id that the cluster got at bootstrap. While it is set, no pod may bootstrap another cluster.
                type: string
              storageSize:
                description: Size of the smallest volume, and the lower bound of spec.storage.size.
                type: string
                maxLength: 32
              movingToStorageClass:
                description: The changed spec.storage.className, until all disks have it.
                type: string
              adminReset:
                description: The last value of the annotation sybline.io/reset-admin that was carried out.
                type: string
              configurationVersion:
                description: Version of the membership configuration, incremented by each change.
                type: integer
                format: int64
              leader:
                description: Pod of the current leader.
                type: string
              stateVersion:
                description: Version of the replicated state. It rises once all members support the next version, for example
                  after an upgrade. Absent if the members do not report it.
                type: integer
              stateVersionHeldBackBecause:
                description: The members that prevent a higher stateVersion, such as a member that still runs the earlier
                  release. Empty if there is none.
                type: string
              backup:
                description: State of the backups. Absent without spec.backup.
                type: object
                properties:
                  since:
                    description: When spec.backup was first seen.
                    type: string
                    format: date-time
                  lastSuccessAge:
                    description: Age of the last successful backup, in hours.
                    type: string
                  maxAgeSeconds:
                    description: The effective spec.backup.maxAge. Absent without a schedule.
                    type: integer
                    format: int64
                  schedule:
                    description: Absent without a schedule, and during a hibernation.
                    type: object
                    properties:
                      cron:
                        description: The effective spec.backup.schedule.
                        type: string
                      timeZone:
                        description: Its time zone.
                        type: string
                      suspended:
                        description: Whether spec.backup.suspend is set.
                        type: boolean
                      since:
                        description: When it last changed, or the cluster woke.
                        type: string
                        format: date-time
                  lastSuccess:
                    description: The last successful backup.
                    type: object
                    properties:
                      id:
                        description: Id of the backup, for spec.bootstrap.from.backup.
                        type: string
                      time:
                        description: The backup has everything that was confirmed before this time.
                        type: string
                        format: date-time
                      finishedAt:
                        description: When its Job ended.
                        type: string
                        format: date-time
                      bytes:
                        description: Size of the backup.
                        type: integer
                        format: int64
                      uploadedBytes:
                        description: The part that no earlier backup had stored.
                        type: integer
                        format: int64
                      seconds:
                        description: Duration of the backup.
                        type: number
                      warning:
                        description: A problem that did not stop the backup, such as a damaged member.
                        type: string
                  lastFailure:
                    description: The last failed backup.
                    type: object
                    properties:
                      finishedAt:
                        description: When its Job ended.
                        type: string
                        format: date-time
                      message:
                        description: Why it failed.
                        type: string
                      store:
                        description: Digest of the spec.backup.s3 that it used.
                        type: string
                  lastVerification:
                    description: The last run of spec.backup.verifySchedule.
                    type: object
                    properties:
                      finishedAt:
                        description: When its Job ended.
                        type: string
                        format: date-time
                      id:
                        description: The backup that restores. Empty if the verification failed.
                        type: string
                      message:
                        description: Why it failed. Empty if it succeeded.
                        type: string
                      store:
                        description: Digest of the spec.backup.s3 that it used.
                        type: string
              finalBackup:
                description: The progress of a move. After the phase Preparing, clients cannot connect.
                type: object
                properties:
                  phase:
                    description: Preparing, Disconnecting, BackingUp or Completed.
                    type: string
                  since:
                    description: When this phase began.
                    type: string
                    format: date-time
                  id:
                    description: Id of the completed backup, for spec.bootstrap.from.backup.
                    type: string
              restoredFrom:
                description: The backup that this cluster began with. Absent if spec.bootstrap.from was not used.
                type: object
                properties:
                  expiringMessages:
                    description: Restored messages that were due for deletion by a TTL, a queue's expiry or a retention.
                    type: integer
                    format: int64
                  backup:
                    description: Id of the backup. Empty if there was none, and the cluster began empty.
                    type: string
                  time:
                    description: Later publishes and acks are not in the backup.
                    type: string
                    format: date-time
                  clusterId:
                    description: The cluster that the backup was taken from.
                    type: string
                  warning:
                    description: 'Backups in the location that may have been meant: newer ones, or others''.'
                    type: string
              tolerates:
                description: Number of simultaneous failures that the cluster tolerates now, in the worst case.
                type: object
                properties:
                  nodes:
                    description: Nodes that may fail before the service stops.
                    type: integer
                  disks:
                    description: Disks that may be lost before the service stops. No confirmed message is lost with them.
                    type: integer
                  summary:
                    description: Both numbers in words.
                    type: string
              amqp:
                description: The last accepted spec.amqp, which applies while the spec is rejected.
                type: object
                properties:
                  enabled:
                    description: Whether AMQP is enabled.
                    type: boolean
                  virtualHost:
                    description: Name of the default virtual host.
                    type: string
              endpoints:
                description: Addresses of the cluster.
                type: object
                properties:
                  clients:
                    description: Host and port for clients inside Kubernetes.
                    type: string
                  amqp:
                    description: Host and port for AMQP clients inside Kubernetes, with spec.amqp.enabled.
                    type: string
                  rest:
                    description: Host and port of REST inside Kubernetes.
                    type: string
                  management:
                    description: Host and port of the management API inside Kubernetes, if it is enabled.
                    type: string
                  outside:
                    description: Host and port for clients outside Kubernetes, if a Service has the type LoadBalancer or NodePort.
                    type: string
                  outsideAmqp:
                    description: Like outside, for AMQP.
                    type: string
                  outsideRest:
                    description: Like outside, for REST, if it is exposed.
                    type: string
                  outsideManagement:
                    description: Like outside, for the management API, if it is exposed.
                    type: string
              secrets:
                description: The names of the Secrets and of the ConfigMap with the CAs that clients trust.
                type: object
                properties:
                  admin:
                    description: The Secret with the name and password of the first administrator.
                    type: string
                  tls:
                    description: The Secret with the certificate of the members.
                    type: string
                  clientCAConfigMap:
                    description: The ConfigMap whose ca.crt clients trust.
                    type: string
              pendingRestart:
                description: The pending rolling restart, and what it waits for.
                type: object
                properties:
                  cause:
                    description: 'The origin of the change: spec or operator.'
                    type: string
                  changes:
                    description: The differences in the pod template.
                    type: array
                    items:
                      type: string
                  pods:
                    description: The pods that would be restarted.
                    type: array
                    items:
                      type: string
                  approved:
                    description: Whether the restart is allowed now.
                    type: boolean
                  approveWith:
                    description: The value of the annotation sybline.io/approve-restart that allows the restart.
                    type: string
                  nextWindow:
                    description: When the next window opens.
                    type: string
                    format: date-time
              tls:
                description: The certificates in use.
                type: object
                properties:
                  mode:
                    description: The value of spec.tls.mode that is in use.
                    type: string
                  phase:
                    description: Serving, or the phase of a CA rotation.
                    type: string
                  serial:
                    description: Serial number of the members' certificate.
                    type: string
                  notAfter:
                    description: Expiry time of the certificate.
                    type: string
                    format: date-time
                  caNotAfter:
                    description: Expiry time of its CA.
                    type: string
                    format: date-time
                  rotateCA:
                    description: The last value of spec.tls.rotateCA that was carried out.
                    type: string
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
                        name:
                          description: Name of the pod.
                          type: string
                        memberId:
                          description: Id of the member on its disk.
                          type: string
                        lastTerm:
                          description: Term of its last log entry.
                          type: integer
                          format: int64
                        lastIndex:
                          description: Index of its last log entry.
                          type: integer
                          format: int64
                        commitIndex:
                          description: Index of the last entry that it knows to be committed.
                          type: integer
                          format: int64
                  missing:
                    description: Members that do not respond.
                    type: array
                    items:
                      type: string
                  advised:
                    description: The survivor with the most up-to-date log.
                    type: string
                  request:
                    description: The value of the annotation sybline.io/recover-quorum that begins the recovery.
                    type: string
                  phase:
                    description: The phase of the recovery.
                    type: string
              members:
                description: One entry for each member, and for each pod that has not joined yet.
                type: array
                items:
                  type: object
                  required: [name]
                  properties:
                    name:
                      description: Name of the pod.
                      type: string
                    memberId:
                      description: Id of the member. Each disk has its own.
                      type: string
                    role:
                      description: One of leader, voter, learner, or unknown for a pod that has not joined yet.
                      type: string
                    caughtUp:
                      description: Whether it has all committed log entries.
                      type: boolean
                    lagEntries:
                      description: Replication lag in log entries. It is 0 while the member is caught up, so that the status
                        does not change with every message.
                      type: integer
                      format: int64
                    version:
                      description: Version of Sybline that it runs.
                      type: string
                    integrity:
                      description: Damage and repairs.
                      type: object
                      properties:
                        damagedFiles:
                          description: Files that wait for their repair.
                          type: integer
                          format: int64
                        repairs:
                          description: Completed repairs since the member started.
                          type: integer
                          format: int64
                        lostMessages:
                          description: Messages of which no member has a good copy.
                          type: integer
                          format: int64
                        scrubAgeHours:
                          description: Whole hours since all its files were last verified.
                          type: integer
                          format: int64
                        stateDisputed:
                          description: Whether its state differs from another member's, with no automatic repair.
                          type: boolean
                        stateDivergences:
                          description: How often its state differed from the majority's since it started.
                          type: integer
                          format: int64
                    alarms:
                      description: 'Its active resource alarms: disk, memory or open_files. Absent if it has none.'
                      type: array
                      items:
                        type: string
                      x-kubernetes-list-type: atomic
                    node:
                      description: Node of its pod.
                      type: string
                    claimUid:
                      description: UID of the PersistentVolumeClaim of its disk. A new UID means a new disk.
                      type: string
                    ready:
                      description: Whether its pod is ready.
                      type: boolean
                    trouble:
                      description: Why its pod is not running, as reported by Kubernetes.
                      type: string
                    safeToStop:
                      description: Whether it can be stopped now without affecting clients.
                      type: boolean
                    blockedBy:
                      description: Why it is not safe to stop.
                      type: string
                    certificateSerial:
                      description: Serial number of the certificate that it presented last.
                      type: string
                    settings:
                      description: One of inForce (applied), pending, or the reason why the member rejects the settings.
                      type: string
                x-kubernetes-list-type: atomic
              conditions:
                description: The conditions are Available, Progressing, Degraded, QuorumHealthy, Recovery, TLSReady, SpecValid,
                  Monitored, Console, BackedUp, BackupVerified, MemorySufficient, Paused, Hibernated, Stalled, and Ready,
                  which summarises the members. Available is True when the cluster serves clients, which a new cluster does
                  once a majority of its members vote.
                type: array
                items:
                  type: object
                  required: [type, status, reason, lastTransitionTime]
                  properties:
                    type:
                      description: Type of the condition.
                      type: string
                    status:
                      description: Whether the condition is true.
                      type: string
                      enum: ['True', 'False', Unknown]
                    reason:
                      description: Machine-readable reason.
                      type: string
                    message:
                      description: Human-readable details.
                      type: string
                    observedGeneration:
                      description: The generation of the resource that the condition is about.
                      type: integer
                      format: int64
                    lastTransitionTime:
                      description: Time of the last change of status.
                      type: string
                      format: date-time
                x-kubernetes-list-type: map
                x-kubernetes-list-map-keys: [type]
            default:
              observedGeneration: -1
        x-kubernetes-validations:
        - rule: self.metadata.name.matches('^[a-z]([-a-z0-9]{0,50}[a-z0-9])?$')
          message: a cluster's name has at most 52 characters, lower case letters, digits and "-", and begins with a letter;
            its pods and Services are named after it
        - rule: '!isQuantity(self.spec.storage.size) || !isQuantity(oldSelf.spec.storage.size) || quantity(self.spec.storage.size).compareTo(quantity(oldSelf.spec.storage.size))
            >= 0 || (has(self.status) && has(self.status.storageSize) && isQuantity(self.status.storageSize) && quantity(self.spec.storage.size).compareTo(quantity(self.status.storageSize))
            >= 0)'
          message: storage.size never shrinks below what the disks have, see status.storageSize; for smaller disks, delete
            the resource and its claims, which deletes the messages, then apply it again
        required: [spec]
---
# Source: sybline-operator/templates/crd.yaml
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: syblinebackups.sybline.io
  labels:
    app.kubernetes.io/name: sybline-crds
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
    - name: Cluster
      type: string
      jsonPath: .spec.cluster.name
    - name: Phase
      type: string
      jsonPath: .status.phase
    - name: Backup
      type: string
      jsonPath: .status.id
    - name: Bytes
      type: integer
      jsonPath: .status.bytes
    - name: Message
      type: string
      jsonPath: .status.message
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    schema:
      openAPIV3Schema:
        title: SyblineBackup 0.12.0
        description: A request for one backup now, to the location in the cluster's spec.backup. Deleting it never deletes
          a backup.
        type: object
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
                  name:
                    description: Name of the cluster.
                    type: string
                    maxLength: 52
                    pattern: ^[a-z]([-a-z0-9]*[a-z0-9])?$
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
            properties:
              phase:
                description: Pending, Running, Completed or Failed. Completed becomes Expired when a later backup finds this
                  one gone.
                type: string
              message:
                description: Why the backup waits or fails.
                type: string
              job:
                description: The Job, whose log shows the progress. It is deleted a day after it ends.
                type: string
              id:
                description: Id of the backup, for spec.bootstrap.from.backup.
                type: string
              time:
                description: The backup has everything that was confirmed before this time.
                type: string
                format: date-time
              bytes:
                description: Size of the backup.
                type: integer
                format: int64
              uploadedBytes:
                description: The part that no earlier backup had stored.
                type: integer
                format: int64
              seconds:
                description: Duration of the backup.
                type: number
              warning:
                description: A problem that did not stop the backup, such as a damaged member.
                type: string
              location:
                description: Where the backup is stored.
                type: string
              clusterUid:
                description: UID of the cluster that was backed up, as the store has it.
                type: string
              observedGeneration:
                description: Generation of the resource that this status describes.
                type: integer
                format: int64
              conditions:
                description: Ready is True once the backup has completed, and Stalled if it has failed or expired.
                type: array
                items:
                  type: object
                  required: [type, status]
                  properties:
                    type:
                      description: Ready or Stalled.
                      type: string
                    status:
                      description: True or False.
                      type: string
                    reason:
                      description: The phase, or what a pending backup waits for.
                      type: string
                    message:
                      description: Why the backup waits or fails.
                      type: string
                    observedGeneration:
                      description: Generation of the resource that this condition describes.
                      type: integer
                      format: int64
                    lastTransitionTime:
                      description: When the status last changed.
                      type: string
                      format: date-time
                x-kubernetes-list-type: map
                x-kubernetes-list-map-keys: [type]
            default:
              observedGeneration: -1
        required: [spec]
---
# Source: sybline-operator/templates/crd.yaml
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: syblinequeues.sybline.io
  labels:
    app.kubernetes.io/name: sybline-crds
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
    - name: Cluster
      type: string
      jsonPath: .spec.cluster.name
    - name: Queue
      type: string
      jsonPath: .status.queue
    - name: Ready
      type: string
      jsonPath: .status.conditions[?(@.type=="Ready")].status
    - name: Reason
      type: string
      jsonPath: .status.conditions[?(@.type=="Ready")].reason
    - name: Messages
      type: integer
      jsonPath: .status.messages
    - name: Held by
      type: string
      jsonPath: .status.heldBy
    - name: Backlog
      type: integer
      jsonPath: .status.backlog
    - name: Dead letters
      type: integer
      jsonPath: .status.deadLetters
    - name: Vhost
      type: string
      jsonPath: .spec.vhost
      priority: 1
    - name: On delete
      type: string
      jsonPath: .spec.onDelete
      priority: 1
    - name: Message
      type: string
      jsonPath: .status.conditions[?(@.type=="Ready")].message
      priority: 1
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    schema:
      openAPIV3Schema:
        title: SyblineQueue 0.12.0
        description: A queue of a SyblineCluster, with its options and bindings.
        type: object
        properties:
          spec:
            description: Desired state of the queue. Changes that are made in the broker by hand are undone.
            type: object
            required: [cluster]
            x-kubernetes-validations:
            - rule: self.deadLetters || !oldSelf.deadLetters
              message: deadLetters cannot be changed to false; create another queue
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
                    pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                  namespace:
                    description: Its namespace. Defaults to this resource's. A cluster in another namespace must list this
                      one in spec.tenants.
                    type: string
                    maxLength: 63
                    pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
              vhost:
                description: Name of the virtual host. Defaults to the cluster's default one. It cannot be changed.
                type: string
                maxLength: 255
                pattern: ^[^\x00-\x1f]+$
              limitsExcludeUnacked:
                description: Does not count unacked messages toward maxMessages and maxBytes. Defaults to false.
                type: boolean
              retryDelay:
                description: Backoff after the first failed attempt, such as 5s; at most 30d. By default, there is none.
                type: string
                maxLength: 32
                pattern: ^(0|([0-9]{1,15}(\.[0-9]{1,15})?(ms|s|min|m|h|d|MS|S|MIN|M|H|D))+)$
              retryDelayMax:
                description: Longest backoff, from retryDelay to 30d. Defaults to 1h, or to a longer retryDelay.
                type: string
                maxLength: 32
                pattern: ^(0|([0-9]{1,15}(\.[0-9]{1,15})?(ms|s|min|m|h|d|MS|S|MIN|M|H|D))+)$
              retryFactor:
                description: Multiplies the backoff after each further failed attempt. Defaults to 2.
                type: integer
                minimum: 1
                maximum: 100
              retryJitterPercent:
                description: Each backoff is longer by up to this many percent. Defaults to 20.
                type: integer
                minimum: 0
                maximum: 100
              singleActiveConsumer:
                description: Delivers only to the oldest consumer; the next one takes over when it ends.
                type: boolean
              paused:
                description: Delivers no messages; publishes and acks go on. Without this field, the queue stays paused or
                  running, so the operator does not undo `sybline queues pause`.
                type: boolean
              rateLimit:
                description: Most deliveries to all consumers together, such as 100/m, or a number per ratePeriod.
                x-kubernetes-int-or-string: true
                anyOf:
                - type: integer
                - type: string
                minimum: 0
                maxLength: 32
                pattern: ^[0-9]+(([.][0-9]+)?/[0-9a-z.]+)?$
              ratePeriod:
                description: The period of a rateLimit that is a number. Defaults to 1s.
                type: string
                maxLength: 32
                pattern: ^(0|([0-9]{1,15}(\.[0-9]{1,15})?(ms|s|min|m|h|d|MS|S|MIN|M|H|D))+)$
              rateBurst:
                description: Most deliveries at once under rateLimit. Defaults to one second's worth, and at least 2.
                type: integer
                minimum: 0
                maximum: 1000000000
              maxUnacked:
                description: Most messages that all consumers together hold; 0 means no limit.
                type: integer
                format: int64
                minimum: 0
                maximum: 4294967295
              consumerTimeout:
                description: How long a consumer may hold a message before it is requeued, such as 3d; at least 1s. Defaults
                  to an hour over gRPC, and a day over AMQP.
                type: string
                maxLength: 32
                pattern: ^(0|([0-9]{1,15}(\.[0-9]{1,15})?(ms|s|min|m|h|d|MS|S|MIN|M|H|D))+)$
              name:
                description: Name of the queue in the broker. Defaults to the resource's name. It cannot be changed.
                type: string
                maxLength: 255
                pattern: ^[^\x00-\x1f]+$
              routingKeys:
                description: The routing keys whose messages the queue receives. Defaults to the queue's name.
                type: array
                items:
                  type: string
                  maxLength: 255
                  pattern: ^[^\x00-\x1f]+$
                minItems: 1
                maxItems: 256
                x-kubernetes-list-type: set
              type:
                description: 'Gives the queue RabbitMQ''s defaults, as a declaration over AMQP does: it has no default limits,
                  and x-max-length or a policy''s max-length drops its oldest messages. A stream keeps its messages after
                  they are read. A queue cannot become a stream, nor the reverse.'
                type: string
                enum: [classic, quorum, stream]
              arguments:
                description: 'RabbitMQ''s arguments, such as x-max-length: 1000. They need a type, and the other fields override
                  them.'
                type: object
                x-kubernetes-preserve-unknown-fields: true
              durable:
                description: The flag that AMQP declarations must repeat. It needs a type, and defaults to true. The queue
                  is durable either way.
                type: boolean
              maxMessages:
                description: Maximum queue length, including scheduled messages, and by default unacked ones. Defaults to
                  the cluster setting queues.max_messages.
                type: integer
                format: int64
                minimum: 1
                maximum: 4294967295
              maxBytes:
                description: Maximum total size of the message bodies, such as 1Gi; 0 means no limit. Defaults to the cluster
                  setting queues.max_bytes.
                x-kubernetes-int-or-string: true
                anyOf:
                - type: integer
                - type: string
                minimum: 0
                maxLength: 24
                pattern: ^[0-9]+(k|M|G|T|Ki|Mi|Gi|Ti)?$
              maxAttempts:
                description: Failed attempts until a message is dead-lettered; 0 means no limit. Defaults to the cluster setting
                  queues.max_attempts.
                type: integer
                format: int64
                minimum: 0
                maximum: 4294967295
              overflow:
                description: What a full queue does. reject fails the publish, skip lets only this queue miss the message,
                  and drop_oldest drops the oldest ready messages. Defaults to reject.
                type: string
                enum: [reject, skip, drop_oldest, drop-oldest]
              messageTtl:
                description: Time from when a message is first ready until it expires, such as 30s or 7d; at least 50ms. A
                  change applies to later messages. By default, messages do not expire.
                type: string
                maxLength: 32
                pattern: ^(0|([0-9]{1,15}(\.[0-9]{1,15})?(ms|s|min|m|h|d|MS|S|MIN|M|H|D))+)$
              maxPriority:
                description: Highest priority level. Defaults to 0, which means no priorities. It cannot be changed.
                type: integer
                minimum: 0
                maximum: 255
              deadLetterExchange:
                description: The exchange that receives the dead letters, in place of a dead-letter queue of its own.
                type: string
                maxLength: 255
                pattern: ^[^\x00-\x1f]+$
              deadLetterRoutingKey:
                description: Routing key of the dead letters, which otherwise keep theirs. Without deadLetterExchange, they
                  go to the queues that are bound to this key.
                type: string
                maxLength: 255
                pattern: ^[^\x00-\x1f]+$
              emptyDeadLetterRoutingKey:
                description: Sends dead letters to deadLetterExchange with the empty routing key, instead of their own.
                type: boolean
              dropUnroutableDeadLetters:
                description: Drops a dead letter whose exchange or routing key leads to no queue. By default, it stays in
                  this queue until it has a route, and later ones with its key wait too.
                type: boolean
              expires:
                description: Deletes the queue and its messages after this long without a consumer, fetch or declaration;
                  at least 1s. The operator then creates it again, empty. By default, it never expires.
                type: string
                maxLength: 32
                pattern: ^(0|([0-9]{1,15}(\.[0-9]{1,15})?(ms|s|min|m|h|d|MS|S|MIN|M|H|D))+)$
              retention:
                description: Streams only. Deletes the messages that are older than this, such as 7d, or 6M for months; at
                  least 1s.
                type: string
                maxLength: 32
                pattern: ^(0|([0-9]{1,15}(\.[0-9]{1,15})?(ms|s|min|m|h|d|MS|S|MIN|M|H|D))+)$
              retentionBytes:
                description: Streams only. Keeps this many bytes of the newest messages, such as 5Gi, and deletes older ones.
                x-kubernetes-int-or-string: true
                anyOf:
                - type: integer
                - type: string
                minimum: 0
                maxLength: 24
                pattern: ^[0-9]+(k|M|G|T|Ki|Mi|Gi|Ti)?$
              groupMaxUnacked:
                description: Most messages of one group that consumers hold. With it, groups take turns. By default, consumers
                  get one message of each group, the oldest first.
                type: integer
                format: int64
                minimum: 0
                maximum: 4294967295
              groupRateLimit:
                description: Most deliveries of each group, such as 100/m, or a number per groupRatePeriod. With it, groups
                  take turns. What `sybline queues` has set for a single group stays.
                x-kubernetes-int-or-string: true
                anyOf:
                - type: integer
                - type: string
                minimum: 0
                maxLength: 32
                pattern: ^[0-9]+(([.][0-9]+)?/[0-9a-z.]+)?$
              groupRatePeriod:
                description: The period of a groupRateLimit that is a number. Defaults to 1s.
                type: string
                maxLength: 32
                pattern: ^(0|([0-9]{1,15}(\.[0-9]{1,15})?(ms|s|min|m|h|d|MS|S|MIN|M|H|D))+)$
              groupRateBurst:
                description: Most deliveries of one group at once under groupRateLimit. Defaults to one second's worth, and
                  at least 2.
                type: integer
                minimum: 0
                maximum: 1000000000
              uniqueUntil:
                description: Drops a publish while a message with the same unique key, the header x-deduplication-header,
                  awaits its first delivery, or its ack.
                type: string
                enum: [delivery, ack, none]
              uniqueFor:
                description: Drops a publish for this long after a message with the same unique key was stored, such as 50s;
                  at most 30d.
                type: string
                maxLength: 32
                pattern: ^(0|([0-9]{1,15}(\.[0-9]{1,15})?(ms|s|min|m|h|d|MS|S|MIN|M|H|D))+)$
              jobFigures:
                description: Counts outcomes, wait and run time for each job name. With auto, the default, Celery's setup
                  turns that on.
                type: string
                enum: [always, never, auto]
              jobHistory:
                description: Keeps a record of each finished run for this long, such as 7d; at most 366d. Turning it off deletes
                  them.
                type: string
                maxLength: 32
                pattern: ^(0|([0-9]{1,15}(\.[0-9]{1,15})?(ms|s|min|m|h|d|MS|S|MIN|M|H|D))+)$
              deadLetters:
                description: Gives it the dead-letter queue NAME-dlq, or adopts the one that a worker has created. It cannot
                  change back to false. Without it, an existing dead-letter queue stays.
                type: boolean
                default: false
              deadLetterQueue:
                description: Options of the dead-letter queue.
                type: object
                properties:
                  limitsExcludeUnacked:
                    description: Does not count unacked messages toward maxMessages and maxBytes. Defaults to false.
                    type: boolean
                  retryDelay:
                    description: Backoff after the first failed attempt, such as 5s; at most 30d. By default, there is none.
                    type: string
                    maxLength: 32
                    pattern: ^(0|([0-9]{1,15}(\.[0-9]{1,15})?(ms|s|min|m|h|d|MS|S|MIN|M|H|D))+)$
                  retryDelayMax:
                    description: Longest backoff, from retryDelay to 30d. Defaults to 1h, or to a longer retryDelay.
                    type: string
                    maxLength: 32
                    pattern: ^(0|([0-9]{1,15}(\.[0-9]{1,15})?(ms|s|min|m|h|d|MS|S|MIN|M|H|D))+)$
                  retryFactor:
                    description: Multiplies the backoff after each further failed attempt. Defaults to 2.
                    type: integer
                    minimum: 1
                    maximum: 100
                  retryJitterPercent:
                    description: Each backoff is longer by up to this many percent. Defaults to 20.
                    type: integer
                    minimum: 0
                    maximum: 100
                  singleActiveConsumer:
                    description: Delivers only to the oldest consumer; the next one takes over when it ends.
                    type: boolean
                  paused:
                    description: Delivers no messages; publishes and acks go on. Without this field, the queue stays paused
                      or running, so the operator does not undo `sybline queues pause`.
                    type: boolean
                  rateLimit:
                    description: Most deliveries to all consumers together, such as 100/m, or a number per ratePeriod.
                    x-kubernetes-int-or-string: true
                    anyOf:
                    - type: integer
                    - type: string
                    minimum: 0
                    maxLength: 32
                    pattern: ^[0-9]+(([.][0-9]+)?/[0-9a-z.]+)?$
                  ratePeriod:
                    description: The period of a rateLimit that is a number. Defaults to 1s.
                    type: string
                    maxLength: 32
                    pattern: ^(0|([0-9]{1,15}(\.[0-9]{1,15})?(ms|s|min|m|h|d|MS|S|MIN|M|H|D))+)$
                  rateBurst:
                    description: Most deliveries at once under rateLimit. Defaults to one second's worth, and at least 2.
                    type: integer
                    minimum: 0
                    maximum: 1000000000
                  maxUnacked:
                    description: Most messages that all consumers together hold; 0 means no limit.
                    type: integer
                    format: int64
                    minimum: 0
                    maximum: 4294967295
                  consumerTimeout:
                    description: How long a consumer may hold a message before it is requeued, such as 3d; at least 1s. Defaults
                      to an hour over gRPC, and a day over AMQP.
                    type: string
                    maxLength: 32
                    pattern: ^(0|([0-9]{1,15}(\.[0-9]{1,15})?(ms|s|min|m|h|d|MS|S|MIN|M|H|D))+)$
                  maxMessages:
                    description: Maximum number of dead letters. Defaults to the queue's limit.
                    type: integer
                    format: int64
                    minimum: 1
                    maximum: 4294967295
                  maxBytes:
                    description: Maximum total size of dead letters. Defaults to the queue's limit.
                    x-kubernetes-int-or-string: true
                    anyOf:
                    - type: integer
                    - type: string
                    minimum: 0
                    maxLength: 24
                    pattern: ^[0-9]+(k|M|G|T|Ki|Mi|Gi|Ti)?$
                  overflow:
                    description: What a full dead-letter queue does. With reject, the default, dead letters stay in their
                      queue until there is room. drop_oldest deletes the oldest ones.
                    type: string
                    enum: [reject, drop_oldest, drop-oldest]
                  messageTtl:
                    description: Time until a dead letter expires. By default it never does.
                    type: string
                    maxLength: 32
                    pattern: ^(0|([0-9]{1,15}(\.[0-9]{1,15})?(ms|s|min|m|h|d|MS|S|MIN|M|H|D))+)$
              producers:
                description: Restricts publishing to these users, or to role:NAME. An empty list lifts the restriction. Without
                  this field, the access list stays as it is.
                type: array
                items:
                  type: string
                  minLength: 1
                  maxLength: 260
                maxItems: 256
                x-kubernetes-list-type: set
              consumers:
                description: Like producers, for consuming from the queue and from its dead-letter queue.
                type: array
                items:
                  type: string
                  minLength: 1
                  maxLength: 260
                maxItems: 256
                x-kubernetes-list-type: set
              onDelete:
                description: What happens to the queue when this resource is deleted. Retain keeps it with its messages. DeleteIfEmpty
                  deletes it as soon as it and its dead-letter queue are empty. Delete also deletes the messages, provided
                  that the operator runs at that moment; otherwise it acts like DeleteIfEmpty.
                type: string
                enum: [Retain, DeleteIfEmpty, Delete]
                default: Retain
          status:
            description: Observed state of the queue. The counts are absent while they are not known.
            type: object
            properties:
              adoptionChanges:
                description: What the resource changed when it adopted an existing object.
                type: string
              ownNamespace:
                description: This resource's namespace, for the validation rules.
                type: string
                maxLength: 63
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
                  time:
                    description: When it was repaired.
                    type: string
                    format: date-time
                  message:
                    description: What was repaired.
                    type: string
              conditions:
                description: The condition Ready, whose reason and message say why it is false, and Stalled if waiting will
                  not help.
                type: array
                items:
                  type: object
                  required: [type, status]
                  properties:
                    type:
                      description: Ready or Stalled.
                      type: string
                    status:
                      description: Whether it holds.
                      type: string
                      enum: ['True', 'False', Unknown]
                    reason:
                      description: The cause in one word.
                      type: string
                    message:
                      description: The cause and the remedy.
                      type: string
                    observedGeneration:
                      description: The generation that was checked.
                      type: integer
                      format: int64
                    lastTransitionTime:
                      description: When the status last changed.
                      type: string
                      format: date-time
                x-kubernetes-list-type: map
                x-kubernetes-list-map-keys: [type]
              queue:
                description: Name of the queue in the broker.
                type: string
              messages:
                description: All messages in the queue, in any state.
                type: integer
                format: int64
              heldBy:
                description: What holds messages back now, such as paused or a rate limit.
                type: string
              backlog:
                description: Unacked messages, plus those that further consumers would get now. Autoscalers use this figure.
                type: integer
                format: int64
              ready:
                description: Messages that wait for a consumer, including those that are held back.
                type: integer
                format: int64
              unacked:
                description: Messages that are delivered and not acked yet.
                type: integer
                format: int64
              deadLetters:
                description: Messages in the dead-letter queue.
                type: integer
                format: int64
              retained:
                description: Messages that a stream retains.
                type: integer
                format: int64
              readerLag:
                description: Retained messages that a stream's slowest named reader has not acked.
                type: integer
                format: int64
              pendingDeletion:
                description: Messages that a lowered retention deletes after its grace period.
                type: integer
                format: int64
              warnings:
                description: Options that have no effect, or name something that does not exist.
                type: array
                items:
                  type: string
              countsChangedAt:
                description: When the counts were last written.
                type: string
                format: date-time
            default:
              observedGeneration: -1
        x-kubernetes-validations:
        - rule: 'self.spec.cluster.name == oldSelf.spec.cluster.name && (has(self.spec.cluster.__namespace__) ? self.spec.cluster.__namespace__
            : has(oldSelf.status) && has(oldSelf.status.ownNamespace) ? oldSelf.status.ownNamespace : '''') == (has(oldSelf.spec.cluster.__namespace__)
            ? oldSelf.spec.cluster.__namespace__ : has(oldSelf.status) && has(oldSelf.status.ownNamespace) ? oldSelf.status.ownNamespace
            : '''')'
          message: the cluster cannot be changed; delete the resource and apply it again
        - rule: '(has(self.spec.vhost) ? self.spec.vhost : '''') == (has(oldSelf.spec.vhost) ? oldSelf.spec.vhost : '''')'
          message: the virtual host cannot be changed; create another resource
        - rule: '(has(self.spec.name) ? self.spec.name : self.metadata.name) == (has(oldSelf.spec.name) ? oldSelf.spec.name
            : self.metadata.name)'
          message: a queue cannot be renamed; create another SyblineQueue
        required: [spec]
---
# Source: sybline-operator/templates/crd.yaml
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: syblineusers.sybline.io
  labels:
    app.kubernetes.io/name: sybline-crds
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
    - name: Cluster
      type: string
      jsonPath: .spec.cluster.name
    - name: User
      type: string
      jsonPath: .status.username
    - name: Secret
      type: string
      jsonPath: .status.secretName
    - name: Ready
      type: string
      jsonPath: .status.conditions[?(@.type=="Ready")].status
    - name: Reason
      type: string
      jsonPath: .status.conditions[?(@.type=="Ready")].reason
    - name: Vhost
      type: string
      jsonPath: .spec.vhost
      priority: 1
    - name: Message
      type: string
      jsonPath: .status.conditions[?(@.type=="Ready")].message
      priority: 1
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    schema:
      openAPIV3Schema:
        title: SyblineUser 0.12.0
        description: A user of a SyblineCluster, with its permissions, and a Secret for envFrom.
        type: object
        properties:
          spec:
            description: Desired state of the user. Changes that are made in the broker by hand are undone.
            type: object
            required: [cluster]
            x-kubernetes-validations:
            - rule: '!has(self.passwordFrom) || !has(self.rotatePassword)'
              message: rotatePassword is for generated passwords; with passwordFrom, change that Secret
            - rule: '!has(self.serviceAccountName) || (!has(self.passwordFrom) && !has(self.rotatePassword))'
              message: a user with serviceAccountName has no password; remove passwordFrom and rotatePassword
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
                    pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                  namespace:
                    description: Its namespace. Defaults to this resource's. A cluster in another namespace must list this
                      one in spec.tenants.
                    type: string
                    maxLength: 63
                    pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
              vhost:
                description: Name of the virtual host. Defaults to the cluster's default one. It cannot be changed.
                type: string
                maxLength: 255
                pattern: ^[^\x00-\x1f]+$
              username:
                description: Name of the user in the broker. Defaults to NAMESPACE.NAME. It cannot be changed.
                type: string
                maxLength: 128
                pattern: ^[!-$&-+\-.0-9;-~]+$
              publish:
                description: The routing keys, or EXCHANGE/KEY, to which the user may publish. A trailing * matches a prefix.
                type: array
                items:
                  type: string
                  maxLength: 255
                  pattern: ^(\*|[^*\s]([^*\x00-\x1f]*\S)?)$
                maxItems: 64
                x-kubernetes-list-type: set
              consume:
                description: The queues from which the user may consume. A trailing * matches a prefix.
                type: array
                items:
                  type: string
                  maxLength: 255
                  pattern: ^(\*|[^*\s]([^*\x00-\x1f]*\S)?)$
                maxItems: 64
                x-kubernetes-list-type: set
              manage:
                description: The queues that the user may peek at, purge and redrive. A trailing * matches a prefix.
                type: array
                items:
                  type: string
                  maxLength: 255
                  pattern: ^(\*|[^*\s]([^*\x00-\x1f]*\S)?)$
                maxItems: 64
                x-kubernetes-list-type: set
              configure:
                description: The queues and exchanges that the user may create and delete, and the routing keys to which it
                  may bind them. A key of a named exchange is EXCHANGE/KEY. A trailing * matches a prefix.
                type: array
                items:
                  type: string
                  maxLength: 255
                  pattern: ^(\*|[^*\s]([^*\x00-\x1f]*\S)?)$
                maxItems: 64
                x-kubernetes-list-type: set
              celery:
                description: The queues on which the user may send and run Celery tasks, with remote control and events. It
                  may neither delete nor purge them. A trailing * matches a prefix. Another namespace than the cluster's needs
                  an empty prefix in spec.tenants.
                type: array
                items:
                  type: string
                  maxLength: 255
                  pattern: ^(\*|[^*\s]([^*\x00-\x1f]*\S)?)$
                maxItems: 64
                x-kubernetes-list-type: set
              celeryExtras:
                description: 'Adds to celery: the queues of rpc:// results, or Celery''s delay queues for quorum queues. All
                  applications of the virtual host share them.'
                type: array
                items:
                  type: string
                  enum: [rpc, delayed-delivery]
                maxItems: 2
              celeryDirect:
                description: 'Adds to celery: the node names of the workers that have worker_direct, such as shop@*.'
                type: array
                items:
                  type: string
                  maxLength: 255
                  pattern: ^(\*|[^*\s]([^*\x00-\x1f]*\S)?)$
                maxItems: 64
                x-kubernetes-list-type: set
              dramatiq:
                description: The queues on which the user may send and run dramatiq jobs. It may neither delete nor purge
                  them. A trailing * matches a prefix.
                type: array
                items:
                  type: string
                  maxLength: 255
                  pattern: ^(\*|[^*\s]([^*\x00-\x1f]*\S)?)$
                maxItems: 64
                x-kubernetes-list-type: set
              roles:
                description: Existing roles to assign as well, except ROOT. Roles are not confined to a prefix, so this is
                  allowed only in the cluster's own namespace.
                type: array
                items:
                  type: string
                  minLength: 2
                  maxLength: 255
                x-kubernetes-validations:
                - rule: '!(''ROOT'' in self)'
                  message: the role ROOT cannot be assigned by a resource
                maxItems: 16
                x-kubernetes-list-type: set
              tags:
                description: RabbitMQ's user tags. monitoring and impersonator are allowed only in the cluster's own namespace;
                  another namespace needs an empty prefix for the others.
                type: array
                items:
                  type: string
                  enum: [management, policymaker, monitoring, impersonator]
                maxItems: 4
                x-kubernetes-list-type: set
              secretName:
                description: The Secret that the operator writes, with the keys SYBLINE_URL, SYB_USER, SYB_PASSWORD and SYB_CA,
                  SYB_VHOST outside the default virtual host, and SYB_AMQP_URL if the cluster has spec.amqp.enabled. Defaults
                  to the resource's name.
                type: string
                maxLength: 253
                pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$
              serviceAccountName:
                description: A ServiceAccount of this namespace, whose pods log in as this user with a projected token. The
                  user and its Secret then have no password. The cluster needs spec.serviceAccounts.enabled.
                type: string
                maxLength: 253
                pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
              passwordFrom:
                description: A Secret in this namespace that has the password. A change there rotates it. Without this field,
                  the password is generated.
                type: object
                required: [name]
                properties:
                  name:
                    description: Name of the Secret.
                    type: string
                    maxLength: 253
                    pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$
                  key:
                    description: Key of the password.
                    type: string
                    default: password
                    minLength: 1
                    maxLength: 253
              rotatePassword:
                description: Set this to any new text, such as the date, to generate a new password.
                type: string
                maxLength: 63
              passwordGracePeriod:
                description: How long the previous password is still accepted after a rotation, such as 0s, 30m or 24h. Restart
                  the pods that use the Secret within this time.
                type: string
                x-kubernetes-validations:
                - rule: '!self.matches(''^[0-9]+[hms]$'') || duration(self) <= duration(''8760h'')'
                  message: the grace period is at most 8760h
                default: 24h
                maxLength: 9
                pattern: ^[0-9]+[hms]$
              commonMetadata:
                description: Labels and annotations of the Secret.
                type: object
                properties:
                  labels:
                    description: Labels of the Secret.
                    type: object
                    additionalProperties:
                      type: string
                      maxLength: 63
                    maxProperties: 64
                  annotations:
                    description: Annotations of the Secret.
                    type: object
                    additionalProperties:
                      type: string
                    maxProperties: 64
              onDelete:
                description: Whether the user and its Secret are deleted together with this resource.
                type: string
                enum: [Delete, Retain]
                default: Delete
          status:
            description: Observed state of the user.
            type: object
            properties:
              adoptionChanges:
                description: What the resource changed when it adopted an existing object.
                type: string
              ownNamespace:
                description: This resource's namespace, for the validation rules.
                type: string
                maxLength: 63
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
                  time:
                    description: When it was repaired.
                    type: string
                    format: date-time
                  message:
                    description: What was repaired.
                    type: string
              conditions:
                description: The condition Ready, whose reason and message say why it is false, and Stalled if waiting will
                  not help.
                type: array
                items:
                  type: object
                  required: [type, status]
                  properties:
                    type:
                      description: Ready or Stalled.
                      type: string
                    status:
                      description: Whether it holds.
                      type: string
                      enum: ['True', 'False', Unknown]
                    reason:
                      description: The cause in one word.
                      type: string
                    message:
                      description: The cause and the remedy.
                      type: string
                    observedGeneration:
                      description: The generation that was checked.
                      type: integer
                      format: int64
                    lastTransitionTime:
                      description: When the status last changed.
                      type: string
                      format: date-time
                x-kubernetes-list-type: map
                x-kubernetes-list-map-keys: [type]
              username:
                description: Name of the user in the broker.
                type: string
              tags:
                description: The tags that were last applied.
                type: array
                items:
                  type: string
              secretName:
                description: Name of the Secret.
                type: string
              secretVersion:
                description: The resourceVersion of the Secret whose password is effective.
                type: string
              previousPasswordUntil:
                description: Until when the previous password is accepted. It is absent if there is none.
                type: string
                format: date-time
            default:
              observedGeneration: -1
        x-kubernetes-validations:
        - rule: 'self.spec.cluster.name == oldSelf.spec.cluster.name && (has(self.spec.cluster.__namespace__) ? self.spec.cluster.__namespace__
            : has(oldSelf.status) && has(oldSelf.status.ownNamespace) ? oldSelf.status.ownNamespace : '''') == (has(oldSelf.spec.cluster.__namespace__)
            ? oldSelf.spec.cluster.__namespace__ : has(oldSelf.status) && has(oldSelf.status.ownNamespace) ? oldSelf.status.ownNamespace
            : '''')'
          message: the cluster cannot be changed; delete the resource and apply it again
        - rule: '(has(self.spec.vhost) ? self.spec.vhost : '''') == (has(oldSelf.spec.vhost) ? oldSelf.spec.vhost : '''')'
          message: the virtual host cannot be changed; create another resource
        - rule: '(has(self.spec.username) ? self.spec.username : has(oldSelf.status) && has(oldSelf.status.ownNamespace) ?
            oldSelf.status.ownNamespace + ''.'' + self.metadata.name : '''') == (has(oldSelf.spec.username) ? oldSelf.spec.username
            : has(oldSelf.status) && has(oldSelf.status.ownNamespace) ? oldSelf.status.ownNamespace + ''.'' + self.metadata.name
            : '''')'
          message: a user cannot be renamed; create another SyblineUser
        required: [spec]
---
# Source: sybline-operator/templates/crd.yaml
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: syblinevhosts.sybline.io
  labels:
    app.kubernetes.io/name: sybline-crds
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: sybline.io
  scope: Namespaced
  names:
    kind: SyblineVhost
    listKind: SyblineVhostList
    plural: syblinevhosts
    singular: syblinevhost
    shortNames: [sybv]
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - name: Cluster
      type: string
      jsonPath: .spec.cluster.name
    - name: Vhost
      type: string
      jsonPath: .status.name
    - name: Ready
      type: string
      jsonPath: .status.conditions[?(@.type=="Ready")].status
    - name: Reason
      type: string
      jsonPath: .status.conditions[?(@.type=="Ready")].reason
    - name: On delete
      type: string
      jsonPath: .spec.onDelete
      priority: 1
    - name: Message
      type: string
      jsonPath: .status.conditions[?(@.type=="Ready")].message
      priority: 1
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    schema:
      openAPIV3Schema:
        title: SyblineVhost 0.12.0
        description: Declares one virtual host of a SyblineCluster.
        type: object
        properties:
          spec:
            description: Desired state of the virtual host. Changes that are made in the broker by hand are undone.
            type: object
            required: [cluster]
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
                    pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                  namespace:
                    description: Its namespace. Defaults to this resource's. A cluster in another namespace must list this
                      one in spec.tenants.
                    type: string
                    maxLength: 63
                    pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
              name:
                description: Name of the virtual host. Defaults to the resource's name. It cannot be changed.
                type: string
                maxLength: 255
                pattern: ^[^\x00-\x1f]+$
              description:
                description: A description for administrators.
                type: string
                maxLength: 1024
              tags:
                description: Tags, which are only stored.
                type: array
                items:
                  type: string
                  maxLength: 255
                  pattern: ^[^\x00-\x1f]+$
                maxItems: 32
                x-kubernetes-list-type: set
              defaultQueueType:
                description: The x-queue-type of durable AMQP queues that are declared without one.
                type: string
                enum: [classic, quorum]
              limits:
                description: Limits of the virtual host. An absent one is no limit, and 0 allows nothing.
                type: object
                properties:
                  maxConnections:
                    description: Maximum number of AMQP connections.
                    type: integer
                    format: int64
                    minimum: 0
                    maximum: 4294967295
                  maxQueues:
                    description: Maximum number of queues, including dead-letter queues.
                    type: integer
                    format: int64
                    minimum: 0
                    maximum: 4294967295
                  maxBytes:
                    description: Maximum total size of the messages in all queues, such as 10Gi.
                    x-kubernetes-int-or-string: true
                    anyOf:
                    - type: integer
                    - type: string
                    minimum: 0
                    maxLength: 24
                    pattern: ^[0-9]+(k|M|G|T|Ki|Mi|Gi|Ti)?$
                  maxShare:
                    description: Percentage that it may use of each maximum that virtual hosts share, such as exchanges and
                      consumers.
                    type: integer
                    format: int64
                    minimum: 1
                    maximum: 100
              onDelete:
                description: What happens to the virtual host when this resource is deleted. DeleteIfEmpty deletes it once
                  it has no queues and no connections. Delete also deletes its queues and messages. Without a running operator,
                  it is retained.
                type: string
                enum: [Retain, DeleteIfEmpty, Delete]
                default: Retain
          status:
            description: Observed state of the virtual host.
            type: object
            properties:
              adoptionChanges:
                description: What the resource changed when it adopted an existing object.
                type: string
              ownNamespace:
                description: This resource's namespace, for the validation rules.
                type: string
                maxLength: 63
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
                  time:
                    description: When it was repaired.
                    type: string
                    format: date-time
                  message:
                    description: What was repaired.
                    type: string
              conditions:
                description: The condition Ready, whose reason and message say why it is false, and Stalled if waiting will
                  not help.
                type: array
                items:
                  type: object
                  required: [type, status]
                  properties:
                    type:
                      description: Ready or Stalled.
                      type: string
                    status:
                      description: Whether it holds.
                      type: string
                      enum: ['True', 'False', Unknown]
                    reason:
                      description: The cause in one word.
                      type: string
                    message:
                      description: The cause and the remedy.
                      type: string
                    observedGeneration:
                      description: The generation that was checked.
                      type: integer
                      format: int64
                    lastTransitionTime:
                      description: When the status last changed.
                      type: string
                      format: date-time
                x-kubernetes-list-type: map
                x-kubernetes-list-map-keys: [type]
              name:
                description: Name of the object in the broker. A binding has none.
                type: string
            default:
              observedGeneration: -1
        x-kubernetes-validations:
        - rule: 'self.spec.cluster.name == oldSelf.spec.cluster.name && (has(self.spec.cluster.__namespace__) ? self.spec.cluster.__namespace__
            : has(oldSelf.status) && has(oldSelf.status.ownNamespace) ? oldSelf.status.ownNamespace : '''') == (has(oldSelf.spec.cluster.__namespace__)
            ? oldSelf.spec.cluster.__namespace__ : has(oldSelf.status) && has(oldSelf.status.ownNamespace) ? oldSelf.status.ownNamespace
            : '''')'
          message: the cluster cannot be changed; delete the resource and apply it again
        - rule: '(has(self.spec.name) ? self.spec.name : self.metadata.name) == (has(oldSelf.spec.name) ? oldSelf.spec.name
            : self.metadata.name)'
          message: it cannot be renamed; create another resource
        required: [spec]
---
# Source: sybline-operator/templates/crd.yaml
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: syblineexchanges.sybline.io
  labels:
    app.kubernetes.io/name: sybline-crds
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: sybline.io
  scope: Namespaced
  names:
    kind: SyblineExchange
    listKind: SyblineExchangeList
    plural: syblineexchanges
    singular: syblineexchange
    shortNames: [sybx]
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - name: Cluster
      type: string
      jsonPath: .spec.cluster.name
    - name: Vhost
      type: string
      jsonPath: .spec.vhost
      priority: 1
    - name: Exchange
      type: string
      jsonPath: .status.name
    - name: Type
      type: string
      jsonPath: .spec.type
    - name: Ready
      type: string
      jsonPath: .status.conditions[?(@.type=="Ready")].status
    - name: Reason
      type: string
      jsonPath: .status.conditions[?(@.type=="Ready")].reason
    - name: On delete
      type: string
      jsonPath: .spec.onDelete
      priority: 1
    - name: Message
      type: string
      jsonPath: .status.conditions[?(@.type=="Ready")].message
      priority: 1
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    schema:
      openAPIV3Schema:
        title: SyblineExchange 0.12.0
        description: Declares one exchange of a SyblineCluster.
        type: object
        properties:
          spec:
            description: Desired state of the exchange. Changes that are made in the broker by hand are undone.
            type: object
            required: [cluster]
            x-kubernetes-validations:
            - rule: has(self.type) == has(oldSelf.type) && (!has(self.type) || self.type == oldSelf.type)
              message: type cannot be changed; create another SyblineExchange
            - rule: has(self.internal) == has(oldSelf.internal) && (!has(self.internal) || self.internal == oldSelf.internal)
              message: internal cannot be changed; create another SyblineExchange
            - rule: has(self.hashHeader) == has(oldSelf.hashHeader) && (!has(self.hashHeader) || self.hashHeader == oldSelf.hashHeader)
              message: hashHeader cannot be changed; create another SyblineExchange
            - rule: has(self.hashProperty) == has(oldSelf.hashProperty) && (!has(self.hashProperty) || self.hashProperty ==
                oldSelf.hashProperty)
              message: hashProperty cannot be changed; create another SyblineExchange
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
                    pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                  namespace:
                    description: Its namespace. Defaults to this resource's. A cluster in another namespace must list this
                      one in spec.tenants.
                    type: string
                    maxLength: 63
                    pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
              vhost:
                description: Name of the virtual host. Defaults to the cluster's default one. It cannot be changed.
                type: string
                maxLength: 255
                pattern: ^[^\x00-\x1f]+$
              name:
                description: Name of the exchange. Defaults to the resource's name. It cannot be changed.
                type: string
                maxLength: 255
                pattern: ^[^/\x00-\x1f]+$
              type:
                description: How it routes. It cannot be changed.
                type: string
                enum: [direct, fanout, topic, headers, consistent_hash, x-consistent-hash]
                default: direct
              alternate:
                description: The exchange that receives the messages which match no binding.
                type: string
                maxLength: 255
                pattern: ^[^/\x00-\x1f]+$
              internal:
                description: Accepts messages only from other exchanges and from dead-lettering. It cannot be changed.
                type: boolean
                default: false
              hashHeader:
                description: The header that consistent_hash hashes instead of the routing key. It cannot be changed.
                type: string
                maxLength: 255
                pattern: ^[^\x00-\x1f]+$
              hashProperty:
                description: The AMQP property that consistent_hash hashes instead of the routing key. It cannot be changed.
                type: string
                enum: [message_id, correlation_id, timestamp]
              onDelete:
                description: What happens to the exchange when this resource is deleted. DeleteIfEmpty deletes it once it
                  is the source of no binding. Delete also deletes its bindings, provided that the operator runs at that moment;
                  otherwise it acts like DeleteIfEmpty.
                type: string
                enum: [Retain, DeleteIfEmpty, Delete]
                default: Retain
          status:
            description: Observed state of the exchange.
            type: object
            properties:
              adoptionChanges:
                description: What the resource changed when it adopted an existing object.
                type: string
              ownNamespace:
                description: This resource's namespace, for the validation rules.
                type: string
                maxLength: 63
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
                  time:
                    description: When it was repaired.
                    type: string
                    format: date-time
                  message:
                    description: What was repaired.
                    type: string
              conditions:
                description: The condition Ready, whose reason and message say why it is false, and Stalled if waiting will
                  not help.
                type: array
                items:
                  type: object
                  required: [type, status]
                  properties:
                    type:
                      description: Ready or Stalled.
                      type: string
                    status:
                      description: Whether it holds.
                      type: string
                      enum: ['True', 'False', Unknown]
                    reason:
                      description: The cause in one word.
                      type: string
                    message:
                      description: The cause and the remedy.
                      type: string
                    observedGeneration:
                      description: The generation that was checked.
                      type: integer
                      format: int64
                    lastTransitionTime:
                      description: When the status last changed.
                      type: string
                      format: date-time
                x-kubernetes-list-type: map
                x-kubernetes-list-map-keys: [type]
              name:
                description: Name of the object in the broker. A binding has none.
                type: string
            default:
              observedGeneration: -1
        x-kubernetes-validations:
        - rule: 'self.spec.cluster.name == oldSelf.spec.cluster.name && (has(self.spec.cluster.__namespace__) ? self.spec.cluster.__namespace__
            : has(oldSelf.status) && has(oldSelf.status.ownNamespace) ? oldSelf.status.ownNamespace : '''') == (has(oldSelf.spec.cluster.__namespace__)
            ? oldSelf.spec.cluster.__namespace__ : has(oldSelf.status) && has(oldSelf.status.ownNamespace) ? oldSelf.status.ownNamespace
            : '''')'
          message: the cluster cannot be changed; delete the resource and apply it again
        - rule: '(has(self.spec.vhost) ? self.spec.vhost : '''') == (has(oldSelf.spec.vhost) ? oldSelf.spec.vhost : '''')'
          message: the virtual host cannot be changed; create another resource
        - rule: '(has(self.spec.name) ? self.spec.name : self.metadata.name) == (has(oldSelf.spec.name) ? oldSelf.spec.name
            : self.metadata.name)'
          message: it cannot be renamed; create another resource
        required: [spec]
---
# Source: sybline-operator/templates/crd.yaml
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: syblinebindings.sybline.io
  labels:
    app.kubernetes.io/name: sybline-crds
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: sybline.io
  scope: Namespaced
  names:
    kind: SyblineBinding
    listKind: SyblineBindingList
    plural: syblinebindings
    singular: syblinebinding
    shortNames: [sybbind]
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - name: Cluster
      type: string
      jsonPath: .spec.cluster.name
    - name: Vhost
      type: string
      jsonPath: .spec.vhost
      priority: 1
    - name: Source
      type: string
      jsonPath: .spec.source
    - name: Key
      type: string
      jsonPath: .spec.routingKey
    - name: Destination
      type: string
      jsonPath: .spec.destination
    - name: Ready
      type: string
      jsonPath: .status.conditions[?(@.type=="Ready")].status
    - name: Reason
      type: string
      jsonPath: .status.conditions[?(@.type=="Ready")].reason
    - name: On delete
      type: string
      jsonPath: .spec.onDelete
      priority: 1
    - name: Message
      type: string
      jsonPath: .status.conditions[?(@.type=="Ready")].message
      priority: 1
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    schema:
      openAPIV3Schema:
        title: SyblineBinding 0.12.0
        description: Declares one binding of a SyblineCluster.
        type: object
        properties:
          spec:
            description: Desired state of the binding. Changes that are made in the broker by hand are undone.
            type: object
            required: [cluster, source, destination]
            x-kubernetes-validations:
            - rule: has(self.source) == has(oldSelf.source) && (!has(self.source) || self.source == oldSelf.source)
              message: source cannot be changed; create another SyblineBinding
            - rule: has(self.destination) == has(oldSelf.destination) && (!has(self.destination) || self.destination == oldSelf.destination)
              message: destination cannot be changed; create another SyblineBinding
            - rule: has(self.destinationType) == has(oldSelf.destinationType) && (!has(self.destinationType) || self.destinationType
                == oldSelf.destinationType)
              message: destinationType cannot be changed; create another SyblineBinding
            - rule: has(self.routingKey) == has(oldSelf.routingKey) && (!has(self.routingKey) || self.routingKey == oldSelf.routingKey)
              message: routingKey cannot be changed; create another SyblineBinding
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
                    pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                  namespace:
                    description: Its namespace. Defaults to this resource's. A cluster in another namespace must list this
                      one in spec.tenants.
                    type: string
                    maxLength: 63
                    pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
              vhost:
                description: Name of the virtual host. Defaults to the cluster's default one. It cannot be changed.
                type: string
                maxLength: 255
                pattern: ^[^\x00-\x1f]+$
              source:
                description: The exchange whose messages are routed.
                type: string
                maxLength: 255
                pattern: ^[^/\x00-\x1f]+$
              destination:
                description: The queue or exchange that receives them.
                type: string
                maxLength: 255
                pattern: ^[^\x00-\x1f]+$
              destinationType:
                description: What the destination is.
                type: string
                enum: [queue, exchange]
                default: queue
              routingKey:
                description: The routing key, the pattern for a topic exchange, or the weight for a consistent-hash exchange.
                type: string
                maxLength: 255
              arguments:
                description: The headers to match and x-match, for a headers exchange.
                type: object
                x-kubernetes-preserve-unknown-fields: true
              onDelete:
                description: Whether the binding is removed together with this resource.
                type: string
                enum: [Delete, Retain]
                default: Delete
          status:
            description: Observed state of the binding.
            type: object
            properties:
              adoptionChanges:
                description: What the resource changed when it adopted an existing object.
                type: string
              ownNamespace:
                description: This resource's namespace, for the validation rules.
                type: string
                maxLength: 63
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
                  time:
                    description: When it was repaired.
                    type: string
                    format: date-time
                  message:
                    description: What was repaired.
                    type: string
              conditions:
                description: The condition Ready, whose reason and message say why it is false, and Stalled if waiting will
                  not help.
                type: array
                items:
                  type: object
                  required: [type, status]
                  properties:
                    type:
                      description: Ready or Stalled.
                      type: string
                    status:
                      description: Whether it holds.
                      type: string
                      enum: ['True', 'False', Unknown]
                    reason:
                      description: The cause in one word.
                      type: string
                    message:
                      description: The cause and the remedy.
                      type: string
                    observedGeneration:
                      description: The generation that was checked.
                      type: integer
                      format: int64
                    lastTransitionTime:
                      description: When the status last changed.
                      type: string
                      format: date-time
                x-kubernetes-list-type: map
                x-kubernetes-list-map-keys: [type]
              name:
                description: Name of the object in the broker. A binding has none.
                type: string
            default:
              observedGeneration: -1
        x-kubernetes-validations:
        - rule: 'self.spec.cluster.name == oldSelf.spec.cluster.name && (has(self.spec.cluster.__namespace__) ? self.spec.cluster.__namespace__
            : has(oldSelf.status) && has(oldSelf.status.ownNamespace) ? oldSelf.status.ownNamespace : '''') == (has(oldSelf.spec.cluster.__namespace__)
            ? oldSelf.spec.cluster.__namespace__ : has(oldSelf.status) && has(oldSelf.status.ownNamespace) ? oldSelf.status.ownNamespace
            : '''')'
          message: the cluster cannot be changed; delete the resource and apply it again
        - rule: '(has(self.spec.vhost) ? self.spec.vhost : '''') == (has(oldSelf.spec.vhost) ? oldSelf.spec.vhost : '''')'
          message: the virtual host cannot be changed; create another resource
        required: [spec]
---
# Source: sybline-operator/templates/crd.yaml
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: syblinepolicies.sybline.io
  labels:
    app.kubernetes.io/name: sybline-crds
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: sybline.io
  scope: Namespaced
  names:
    kind: SyblinePolicy
    listKind: SyblinePolicyList
    plural: syblinepolicies
    singular: syblinepolicy
    shortNames: [sybp]
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - name: Cluster
      type: string
      jsonPath: .spec.cluster.name
    - name: Vhost
      type: string
      jsonPath: .spec.vhost
      priority: 1
    - name: Policy
      type: string
      jsonPath: .status.name
    - name: Pattern
      type: string
      jsonPath: .spec.pattern
    - name: Ready
      type: string
      jsonPath: .status.conditions[?(@.type=="Ready")].status
    - name: Reason
      type: string
      jsonPath: .status.conditions[?(@.type=="Ready")].reason
    - name: On delete
      type: string
      jsonPath: .spec.onDelete
      priority: 1
    - name: Message
      type: string
      jsonPath: .status.conditions[?(@.type=="Ready")].message
      priority: 1
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    schema:
      openAPIV3Schema:
        title: SyblinePolicy 0.12.0
        description: Declares one policy of a SyblineCluster.
        type: object
        properties:
          spec:
            description: Desired state of the policy. Changes that are made in the broker by hand are undone.
            type: object
            required: [cluster, pattern, definition]
            x-kubernetes-validations:
            - rule: has(self.operator) == has(oldSelf.operator) && (!has(self.operator) || self.operator == oldSelf.operator)
              message: operator cannot be changed; create another SyblinePolicy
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
                    pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                  namespace:
                    description: Its namespace. Defaults to this resource's. A cluster in another namespace must list this
                      one in spec.tenants.
                    type: string
                    maxLength: 63
                    pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
              vhost:
                description: Name of the virtual host. Defaults to the cluster's default one. It cannot be changed.
                type: string
                maxLength: 255
                pattern: ^[^\x00-\x1f]+$
              name:
                description: Name of the policy. Defaults to the resource's name. It cannot be changed.
                type: string
                maxLength: 255
                pattern: ^[^\x00-\x1f]+$
              pattern:
                description: A regular expression that is searched in the names of queues and exchanges.
                type: string
                maxLength: 1024
              applyTo:
                description: What the policy may match.
                type: string
                enum: [all, queues, classic_queues, quorum_queues, streams, exchanges]
                default: all
              priority:
                description: Of the policies that match, only the one with the highest priority applies.
                type: integer
                default: 0
                minimum: -2147483647
                maximum: 2147483647
              definition:
                description: 'RabbitMQ''s policy keys with their values, such as max-length: 1000.'
                type: object
                x-kubernetes-preserve-unknown-fields: true
              operator:
                description: Makes it an operator policy, which applies in addition to a policy. It is allowed only in the
                  cluster's own namespace, and cannot be changed.
                type: boolean
                default: false
              onDelete:
                description: Whether the policy is deleted together with this resource. Without a running operator, an operator
                  policy is retained.
                type: string
                enum: [Delete, Retain]
                default: Delete
          status:
            description: Observed state of the policy.
            type: object
            properties:
              adoptionChanges:
                description: What the resource changed when it adopted an existing object.
                type: string
              ownNamespace:
                description: This resource's namespace, for the validation rules.
                type: string
                maxLength: 63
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
                  time:
                    description: When it was repaired.
                    type: string
                    format: date-time
                  message:
                    description: What was repaired.
                    type: string
              conditions:
                description: The condition Ready, whose reason and message say why it is false, and Stalled if waiting will
                  not help.
                type: array
                items:
                  type: object
                  required: [type, status]
                  properties:
                    type:
                      description: Ready or Stalled.
                      type: string
                    status:
                      description: Whether it holds.
                      type: string
                      enum: ['True', 'False', Unknown]
                    reason:
                      description: The cause in one word.
                      type: string
                    message:
                      description: The cause and the remedy.
                      type: string
                    observedGeneration:
                      description: The generation that was checked.
                      type: integer
                      format: int64
                    lastTransitionTime:
                      description: When the status last changed.
                      type: string
                      format: date-time
                x-kubernetes-list-type: map
                x-kubernetes-list-map-keys: [type]
              name:
                description: Name of the object in the broker. A binding has none.
                type: string
            default:
              observedGeneration: -1
        x-kubernetes-validations:
        - rule: 'self.spec.cluster.name == oldSelf.spec.cluster.name && (has(self.spec.cluster.__namespace__) ? self.spec.cluster.__namespace__
            : has(oldSelf.status) && has(oldSelf.status.ownNamespace) ? oldSelf.status.ownNamespace : '''') == (has(oldSelf.spec.cluster.__namespace__)
            ? oldSelf.spec.cluster.__namespace__ : has(oldSelf.status) && has(oldSelf.status.ownNamespace) ? oldSelf.status.ownNamespace
            : '''')'
          message: the cluster cannot be changed; delete the resource and apply it again
        - rule: '(has(self.spec.vhost) ? self.spec.vhost : '''') == (has(oldSelf.spec.vhost) ? oldSelf.spec.vhost : '''')'
          message: the virtual host cannot be changed; create another resource
        - rule: '(has(self.spec.name) ? self.spec.name : self.metadata.name) == (has(oldSelf.spec.name) ? oldSelf.spec.name
            : self.metadata.name)'
          message: it cannot be renamed; create another resource
        required: [spec]

---
# Source: sybline-operator/templates/access.yaml
# Users who may view or edit a namespace may also view or edit its Sybline resources.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: syblineclusters-view
  labels:
    app.kubernetes.io/name: sybline-operator
    app.kubernetes.io/instance: sybline-operator
    app.kubernetes.io/version: "0.12.0"
    app.kubernetes.io/managed-by: kubectl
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
# Source: sybline-operator/templates/access.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: syblineclusters-edit
  labels:
    app.kubernetes.io/name: sybline-operator
    app.kubernetes.io/instance: sybline-operator
    app.kubernetes.io/version: "0.12.0"
    app.kubernetes.io/managed-by: kubectl
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
rules:
  - apiGroups: [sybline.io]
    resources: [syblineclusters, syblineclusters/scale, syblinequeues, syblineusers, syblinebackups]
    verbs: [create, update, patch, delete, deletecollection]
  - apiGroups: [sybline.io]
    resources: [syblinevhosts, syblineexchanges, syblinebindings, syblinepolicies]
    verbs: [create, update, patch, delete, deletecollection]
---
# Source: sybline-operator/templates/access.yaml
# For `kubectl sybline`, except its backup commands. A RoleBinding makes its subject an administrator of the brokers
# in that namespace.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: sybline-plugin
  labels:
    app.kubernetes.io/name: sybline-operator
    app.kubernetes.io/instance: sybline-operator
    app.kubernetes.io/version: "0.12.0"
    app.kubernetes.io/managed-by: kubectl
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
# Source: sybline-operator/templates/access.yaml
# For `kubectl sybline NAME backup`. Whoever may create pods can read every Secret of the namespace.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: sybline-plugin-backups
  labels:
    app.kubernetes.io/name: sybline-operator
    app.kubernetes.io/instance: sybline-operator
    app.kubernetes.io/version: "0.12.0"
    app.kubernetes.io/managed-by: kubectl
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

---
# Source: sybline-operator/templates/crd-reader.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: sybline-operator-crds-sybline-system
  labels:
    app.kubernetes.io/name: sybline-operator
    app.kubernetes.io/instance: sybline-operator
    app.kubernetes.io/version: "0.12.0"
    app.kubernetes.io/managed-by: kubectl
rules:
  - apiGroups: [apiextensions.k8s.io]
    resources: [customresourcedefinitions]
    resourceNames:
      - syblinequeues.sybline.io
      - syblineusers.sybline.io
      - syblinevhosts.sybline.io
      - syblineexchanges.sybline.io
      - syblinebindings.sybline.io
      - syblinepolicies.sybline.io
    verbs: [get]
---
# Source: sybline-operator/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: sybline-operator
  labels:
    app.kubernetes.io/name: sybline-operator
    app.kubernetes.io/instance: sybline-operator
    app.kubernetes.io/version: "0.12.0"
    app.kubernetes.io/managed-by: kubectl
rules:
  - apiGroups: [sybline.io]
    resources: [syblineclusters]
    verbs: [get, list, watch]
  - apiGroups: [sybline.io]
    resources: [syblinequeues, syblineusers, syblinevhosts, syblineexchanges, syblinebindings, syblinepolicies]
    verbs: [list, watch]
  - apiGroups: [sybline.io]
    resources: [syblinequeues]
    verbs: [get]
  - apiGroups: [sybline.io]
    resources: [syblineclusters/status, syblinequeues/status, syblineusers/status]
    verbs: [patch]
  - apiGroups: [sybline.io]
    resources: [syblinevhosts/status, syblineexchanges/status, syblinebindings/status, syblinepolicies/status]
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
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [get]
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
# Source: sybline-operator/templates/crd-reader.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: sybline-operator-crds-sybline-system
  labels:
    app.kubernetes.io/name: sybline-operator
    app.kubernetes.io/instance: sybline-operator
    app.kubernetes.io/version: "0.12.0"
    app.kubernetes.io/managed-by: kubectl
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: sybline-operator-crds-sybline-system}
subjects:
  - {kind: ServiceAccount, name: sybline-operator, namespace: "sybline-system"}

---
# Source: sybline-operator/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: sybline-operator
  labels:
    app.kubernetes.io/name: sybline-operator
    app.kubernetes.io/instance: sybline-operator
    app.kubernetes.io/version: "0.12.0"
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
    app.kubernetes.io/version: "0.12.0"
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
    app.kubernetes.io/version: "0.12.0"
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
    app.kubernetes.io/version: "0.12.0"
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
    app.kubernetes.io/version: "0.12.0"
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
    app.kubernetes.io/version: "0.12.0"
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
        app.kubernetes.io/version: 0.12.0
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
          image: sybline-operator:0.12.0
          imagePullPolicy: IfNotPresent
          args:
            - run
            - --listen=:8080
            - --scaler=:9090
            - --log-level=info
            - --lease=sybline-operator
          env:
            - {name: SYBLINE_OPERATOR_BROKER_IMAGE, value: "sybline:0.12.0"}
            - name: POD_NAME
              valueFrom: {fieldRef: {apiVersion: v1, fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {apiVersion: v1, fieldPath: metadata.namespace}}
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
---
# Source: sybline-operator/templates/downgrade-policy.yaml
# Older CRDs would prune fields from every resource, and an older operator would ignore them. Helm goes on after an
# error, so this rejects every object of an older chart. Like the CRDs, it outlives the release.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: sybline-no-downgrade
  labels:
    app.kubernetes.io/name: sybline-crds
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  failurePolicy: Fail
  matchConstraints:
    matchPolicy: Equivalent
    namespaceSelector: {}
    objectSelector:
      matchExpressions:
        - {key: app.kubernetes.io/name, operator: In, values: [sybline-operator, sybline-crds]}
    resourceRules:
      - apiGroups: ["*"]
        apiVersions: ["*"]
        operations: [CREATE, UPDATE]
        scope: "*"
        resources: [customresourcedefinitions, deployments, serviceaccounts, services, configmaps, networkpolicies,
          poddisruptionbudgets, roles, rolebindings, clusterroles, clusterrolebindings, podmonitors, prometheusrules]
  variables:
    # The versions of the new and the stored object. A new object is compared with this chart. Of a Deployment, the pod
    # template counts, because `kubectl rollout undo` changes nothing else.
    - name: versions
      expression: >-
        [object, oldObject].map(each, each == null ? '0.12.0'
        : request.kind.kind == 'CustomResourceDefinition'
        ? string(each.spec.versions[0].schema.openAPIV3Schema.?title.orValue('0.0'))
        : request.kind.kind == 'Deployment'
        ? string(each.spec.template.metadata.?labels[?'app.kubernetes.io/version'].orValue(''))
        : string(each.metadata.?labels[?'app.kubernetes.io/version'].orValue('')))
    # Patch releases have the same fields, so only the major and the minor version count.
    - name: releases
      expression: >-
        variables.versions.map(each, each.find('[0-9]{1,6}[.][0-9]{1,6}')).filter(each, each != '')
        .map(each, int(each.split('.')[0]) * 1000000 + int(each.split('.')[1]))
  validations:
    - expression: size(variables.releases) < 2 || variables.releases[0] >= variables.releases[1]
      reason: Forbidden
      message: >-
        an older release of the Sybline operator would drop fields of your resources; see "Downgrading the operator"
        in docs/operations/upgrade.md
---
# Source: sybline-operator/templates/downgrade-policy.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: sybline-no-downgrade
  labels:
    app.kubernetes.io/name: sybline-crds
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  policyName: sybline-no-downgrade
  validationActions: [Deny]
