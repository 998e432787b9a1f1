# The definition of SyblineUser. The operator checks what a schema cannot, and reports it in the condition Ready.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: syblineusers.sybline.io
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
