# The definition of SyblineBackup.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: syblinebackups.sybline.io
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
