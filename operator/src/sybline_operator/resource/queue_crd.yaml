# The definition of SyblineQueue. The operator checks what a schema cannot, and reports it in the condition Ready.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: syblinequeues.sybline.io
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
