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
          description: A queue of a SyblineCluster, with its limits and bindings.
          type: object
          required: [spec]
          properties:
            spec:
              description: Desired state of the queue. Changes that are made in the broker by hand are undone.
              type: object
              required: [cluster]
              x-kubernetes-validations:
                - rule: has(self.name) == has(oldSelf.name) && (!has(self.name) || self.name == oldSelf.name)
                  message: a queue cannot be renamed; create another SyblineQueue
                - rule: self.deadLetters == oldSelf.deadLetters
                  message: deadLetters cannot be changed; create another queue
                - rule: self.deadLetters || !has(self.deadLetterQueue)
                  message: deadLetterQueue needs deadLetters to be true
              properties:
                cluster:
                  description: The SyblineCluster. It cannot be changed.
                  type: object
                  required: [name]
                  x-kubernetes-validations:
                    - rule: self == oldSelf
                      message: the cluster cannot be changed; delete the resource and apply it again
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
                  pattern: &name '^[^,*\s]([^,*\x00-\x1f]*[^,*\s])?$'
                routingKeys:
                  description: The routing keys whose messages the queue receives. Defaults to the queue's name.
                  type: array
                  minItems: 1
                  maxItems: 256
                  x-kubernetes-list-type: set
                  items: {type: string, maxLength: 255, pattern: *name}
                maxMessages: &messages
                  description: >-
                    Maximum queue length, including unacked messages; a full queue rejects publishes. Defaults to the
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
                deadLetters:
                  description: Also creates the dead-letter queue NAME-dlq. It cannot be changed.
                  type: boolean
                  default: false
                deadLetterQueue:
                  description: Limits of the dead-letter queue.
                  type: object
                  properties:
                    maxMessages: {<<: *messages, description: Maximum number of dead letters. Defaults to the queue's limit.}
                    maxBytes: {<<: *bytes, description: Maximum total size of dead letters. Defaults to the queue's limit.}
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
              properties:
                queue: {type: string, description: Name of the queue in the broker.}
                backlog: {type: integer, format: int64, description: Ready plus unacked messages.}
                ready: {type: integer, format: int64, description: Messages that can be delivered now.}
                unacked: {type: integer, format: int64, description: Messages that are delivered and not acked yet.}
                deadLetters: {type: integer, format: int64, description: Messages in the dead-letter queue.}
                countsChangedAt: {type: string, format: date-time, description: When the counts were last written.}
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
                  description: The condition Ready. If it is false, its reason and message say why.
                  type: array
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [type]
                  items:
                    type: object
                    required: [type, status]
                    properties:
                      type: {type: string, description: Always Ready.}
                      status: {type: string, enum: ["True", "False", Unknown], description: Whether it holds.}
                      reason: {type: string, description: The cause in one word.}
                      message: {type: string, description: The cause and the remedy.}
                      observedGeneration: {type: integer, format: int64, description: The generation that was checked.}
                      lastTransitionTime: {type: string, format: date-time, description: When the status last changed.}
