"""The schemas of the statuses. The API server silently drops a field that is not listed here. Pure."""

from typing import Literal

from sybline_operator.resource.part import Int64, SchemaModel, Time
from sybline_operator.resource.schema import field


class LastSuccess(SchemaModel):
    """A backup that succeeded."""

    id: str | None = field("Id of the backup, for spec.bootstrap.from.backup.", None)
    time: Time | None = field("The backup has everything that was confirmed before this time.", None)
    finished_at: Time | None = field("When its Job ended.", None)
    bytes: Int64 | None = field("Size of the backup.", None)
    uploaded_bytes: Int64 | None = field("The part that no earlier backup had stored.", None)
    seconds: float | None = field("Duration of the backup.", None)
    warning: str | None = field("A problem that did not stop the backup, such as a damaged member.", None)


class LastFailure(SchemaModel):
    """A backup that failed."""

    finished_at: Time | None = field("When its Job ended.", None)
    message: str | None = field("Why it failed.", None)
    store: str | None = field("Digest of the spec.backup.s3 that it used.", None)


class LastVerification(SchemaModel):
    """The result of the last backup verification."""

    finished_at: Time | None = field("When its Job ended.", None)
    id: str | None = field("The backup that restores. Empty if the verification failed.", None)
    message: str | None = field("Why it failed. Empty if it succeeded.", None)
    store: str | None = field("Digest of the spec.backup.s3 that it used.", None)


class BackupSchedule(SchemaModel):
    """The schedule against which missed backups are counted."""

    cron: str | None = field("The effective spec.backup.schedule.", None)
    time_zone: str | None = field("Its time zone.", None)
    suspended: bool | None = field("Whether spec.backup.suspend is set.", None)
    since: Time | None = field("When it last changed, or the cluster woke.", None)


class FinalBackup(SchemaModel):
    """The progress of spec.backup.final."""

    phase: str | None = field("Preparing, Disconnecting, BackingUp or Completed.", None)
    since: Time | None = field("When this phase began.", None)
    id: str | None = field("Id of the completed backup, for spec.bootstrap.from.backup.", None)


class Backups(SchemaModel):
    """The backups of a cluster."""

    since: Time | None = field("When spec.backup was first seen.", None)
    last_success_age: str | None = field("Age of the last successful backup, in hours.", None)
    max_age_seconds: Int64 | None = field("The effective spec.backup.maxAge. Absent without a schedule.", None)
    schedule: BackupSchedule | None = field("Absent without a schedule, and during a hibernation.", None)
    last_success: LastSuccess | None = field("The last successful backup.", None)
    last_failure: LastFailure | None = field("The last failed backup.", None)
    last_verification: LastVerification | None = field("The last run of spec.backup.verifySchedule.", None)


class RestoredFrom(SchemaModel):
    """The origin of a restored cluster."""

    expiring_messages: Int64 | None = field(
        "Restored messages that were due for deletion by a TTL, a queue's expiry or a retention.", None
    )
    backup: str | None = field("Id of the backup. Empty if there was none, and the cluster began empty.", None)
    time: Time | None = field("Later publishes and acks are not in the backup.", None)
    cluster_id: str | None = field("The cluster that the backup was taken from.", None)
    warning: str | None = field("Backups in the location that may have been meant: newer ones, or others'.", None)


class FailureToleranceStatus(SchemaModel):
    """How many node and disk failures the cluster currently tolerates."""

    nodes: int | None = field("Nodes that may fail before the service stops.", None)
    disks: int | None = field(
        "Disks that may be lost before the service stops. No confirmed message is lost with them.", None
    )
    summary: str | None = field("Both numbers in words.", None)


class Endpoints(SchemaModel):
    """Where clients connect."""

    clients: str | None = field("Host and port for clients inside Kubernetes.", None)
    amqp: str | None = field("Host and port for AMQP clients inside Kubernetes, with spec.amqp.enabled.", None)
    rest: str | None = field("Host and port of REST inside Kubernetes.", None)
    management: str | None = field("Host and port of the management API inside Kubernetes, if it is enabled.", None)
    outside: str | None = field(
        "Host and port for clients outside Kubernetes, if a Service has the type LoadBalancer or NodePort.", None
    )
    outside_amqp: str | None = field("Like outside, for AMQP.", None)
    outside_rest: str | None = field("Like outside, for REST, if it is exposed.", None)
    outside_management: str | None = field("Like outside, for the management API, if it is exposed.", None)


class AcceptedAmqp(SchemaModel):
    """The fields of the last valid `spec.amqp` that are needed to build SyblineUser Secrets."""

    enabled: bool | None = field("Whether AMQP is enabled.", None)
    virtual_host: str | None = field("Name of the default virtual host.", None)


class Secrets(SchemaModel):
    """The names of the cluster's admin Secret, TLS Secret and client CA ConfigMap."""

    admin: str | None = field("The Secret with the name and password of the first administrator.", None)
    tls: str | None = field("The Secret with the certificate of the members.", None)
    client_caconfig_map: str | None = field(
        "The ConfigMap whose ca.crt clients trust.", None, alias="clientCAConfigMap"
    )


class PendingRestart(SchemaModel):
    """A rolling restart, or a replacement of the disks, that is due."""

    cause: str | None = field("The origin of the change: spec or operator.", None)
    changes: list[str] | None = field("The differences in the pod template.", None)
    pods: list[str] | None = field("The pods that would be restarted.", None)
    approved: bool | None = field("Whether the restart is allowed now.", None)
    approve_with: str | None = field(
        "The value of the annotation sybline.io/approve-restart that allows the restart.", None
    )
    next_window: Time | None = field("When the next window opens.", None)


class Certificates(SchemaModel):
    """The certificates of members."""

    mode: str | None = field("The value of spec.tls.mode that is in use.", None)
    phase: str | None = field("Serving, or the phase of a CA rotation.", None)
    serial: str | None = field("Serial number of the members' certificate.", None)
    not_after: Time | None = field("Expiry time of the certificate.", None)
    ca_not_after: Time | None = field("Expiry time of its CA.", None)
    rotate_ca: str | None = field("The last value of spec.tls.rotateCA that was carried out.", None, alias="rotateCA")


class Survivor(SchemaModel):
    """A member that responds after quorum loss."""

    name: str = field("Name of the pod.")
    member_id: str | None = field("Id of the member on its disk.", None)
    last_term: Int64 | None = field("Term of its last log entry.", None)
    last_index: Int64 | None = field("Index of its last log entry.", None)
    commit_index: Int64 | None = field("Index of the last entry that it knows to be committed.", None)


class Recovery(SchemaModel):
    """A recovery from quorum loss."""

    survivors: list[Survivor] | None = field("Members that respond, and the state of their logs.", None)
    missing: list[str] | None = field("Members that do not respond.", None)
    advised: str | None = field("The survivor with the most up-to-date log.", None)
    request: str | None = field("The value of the annotation sybline.io/recover-quorum that begins the recovery.", None)
    phase: str | None = field("The phase of the recovery.", None)


class MemberIntegrity(SchemaModel):
    """Damage and repairs of a member's data."""

    damaged_files: Int64 | None = field("Files that wait for their repair.", None)
    repairs: Int64 | None = field("Completed repairs since the member started.", None)
    lost_messages: Int64 | None = field("Messages of which no member has a good copy.", None)
    scrub_age_hours: Int64 | None = field("Whole hours since all its files were last verified.", None)
    state_disputed: bool | None = field(
        "Whether its state differs from another member's, with no automatic repair.", None
    )
    state_divergences: Int64 | None = field("How often its state differed from the majority's since it started.", None)


class Member(SchemaModel):
    """A member, or a pod that has not joined yet."""

    name: str = field("Name of the pod.")
    member_id: str | None = field("Id of the member. Each disk has its own.", None)
    role: str | None = field("One of leader, voter, learner, or unknown for a pod that has not joined yet.", None)
    caught_up: bool | None = field("Whether it has all committed log entries.", None)
    lag_entries: Int64 | None = field(
        "Replication lag in log entries. It is 0 while the member is caught up, so that the status does not change "
        "with every message.",
        None,
    )
    version: str | None = field("Version of Sybline that it runs.", None)
    integrity: MemberIntegrity | None = field("Damage and repairs.", None)
    alarms: list[str] | None = field(
        "Its active resource alarms: disk, memory or open_files. Absent if it has none.", None, list_type="atomic"
    )
    node: str | None = field("Node of its pod.", None)
    claim_uid: str | None = field("UID of the PersistentVolumeClaim of its disk. A new UID means a new disk.", None)
    ready: bool | None = field("Whether its pod is ready.", None)
    trouble: str | None = field("Why its pod is not running, as reported by Kubernetes.", None)
    safe_to_stop: bool | None = field("Whether it can be stopped now without affecting clients.", None)
    blocked_by: str | None = field("Why it is not safe to stop.", None)
    certificate_serial: str | None = field("Serial number of the certificate that it presented last.", None)
    settings: str | None = field(
        "One of inForce (applied), pending, or the reason why the member rejects the settings.", None
    )


class ClusterCondition(SchemaModel):
    """A condition of a SyblineCluster."""

    type: str = field("Type of the condition.")
    status: Literal["True", "False", "Unknown"] = field("Whether the condition is true.")
    reason: str = field("Machine-readable reason.")
    message: str | None = field("Human-readable details.", None)
    observed_generation: Int64 | None = field("The generation of the resource that the condition is about.", None)
    last_transition_time: Time = field("Time of the last change of status.")


class ClusterStatus(SchemaModel):
    """The status of a SyblineCluster."""

    observed_generation: Int64 | None = field("Generation of the resource that this status describes.", None)
    observed_at: Time | None = field(
        "When the operator last wrote this status, which it does at least once a minute. If it is older than two "
        "minutes, no operator is running, and the status may be wrong.",
        None,
    )
    phase: str | None = field("Current state, in one sentence.", None)
    next_step: str | None = field(
        "The step in progress, or what the operator is waiting for. Empty when the cluster is up to date.", None
    )
    image: str | None = field("The broker's image that pods are created with.", None)
    replicas: int | None = field("Number of pods.", None)
    ready_replicas: int | None = field("Number of ready pods.", None)
    selector: str | None = field("Label selector of the pods. The scale subresource needs it.", None)
    cluster_uid: str | None = field(
        "Random id that the cluster got at bootstrap. While it is set, no pod may bootstrap another cluster.", None
    )
    storage_size: str | None = field(
        "Size of the smallest volume, and the lower bound of spec.storage.size.", None, max_length=32
    )
    moving_to_storage_class: str | None = field("The changed spec.storage.className, until all disks have it.", None)
    admin_reset: str | None = field(
        "The last value of the annotation sybline.io/reset-admin that was carried out.", None
    )
    configuration_version: Int64 | None = field(
        "Version of the membership configuration, incremented by each change.", None
    )
    leader: str | None = field("Pod of the current leader.", None)
    state_version: int | None = field(
        "Version of the replicated state. It rises once all members support the next version, for example after an "
        "upgrade. Absent if the members do not report it.",
        None,
    )
    state_version_held_back_because: str | None = field(
        "The members that prevent a higher stateVersion, such as a member that still runs the earlier release. Empty "
        "if there is none.",
        None,
    )
    backup: Backups | None = field("State of the backups. Absent without spec.backup.", None)
    final_backup: FinalBackup | None = field(
        "The progress of a move. After the phase Preparing, clients cannot connect.", None
    )
    restored_from: RestoredFrom | None = field(
        "The backup that this cluster began with. Absent if spec.bootstrap.from was not used.", None
    )
    tolerates: FailureToleranceStatus | None = field(
        "Number of simultaneous failures that the cluster tolerates now, in the worst case.", None
    )
    amqp: AcceptedAmqp | None = field("The last accepted spec.amqp, which applies while the spec is rejected.", None)
    endpoints: Endpoints | None = field("Addresses of the cluster.", None)
    secrets: Secrets | None = field(
        "The names of the Secrets and of the ConfigMap with the CAs that clients trust.", None
    )
    pending_restart: PendingRestart | None = field("The pending rolling restart, and what it waits for.", None)
    tls: Certificates | None = field("The certificates in use.", None)
    recovery: Recovery | None = field(
        "State of the surviving members after quorum loss. See docs/operations/quorum-loss.md.", None
    )
    members: list[Member] | None = field(
        "One entry for each member, and for each pod that has not joined yet.", None, list_type="atomic"
    )
    conditions: list[ClusterCondition] | None = field(
        "The conditions are Available, Progressing, Degraded, QuorumHealthy, Recovery, TLSReady, SpecValid, "
        "Monitored, Console, BackedUp, BackupVerified, MemorySufficient, Paused, Hibernated, Stalled, and Ready, which "
        "summarises the members. Available is True when the cluster serves clients, which a new cluster does once a "
        "majority of its members vote.",
        None,
        list_type="map",
        list_map_keys=["type"],
    )


class BackupCondition(SchemaModel):
    """A condition of a SyblineBackup."""

    type: str = field("Ready or Stalled.")
    status: str = field("True or False.")
    reason: str | None = field("The phase, or what a pending backup waits for.", None)
    message: str | None = field("Why the backup waits or fails.", None)
    observed_generation: Int64 | None = field("Generation of the resource that this condition describes.", None)
    last_transition_time: Time | None = field("When the status last changed.", None)


class BackupStatus(SchemaModel):
    """The status of a SyblineBackup."""

    phase: str | None = field(
        "Pending, Running, Completed or Failed. Completed becomes Expired when a later backup finds this one gone.",
        None,
    )
    message: str | None = field("Why the backup waits or fails.", None)
    job: str | None = field("The Job, whose log shows the progress. It is deleted a day after it ends.", None)
    id: str | None = field("Id of the backup, for spec.bootstrap.from.backup.", None)
    time: Time | None = field("The backup has everything that was confirmed before this time.", None)
    bytes: Int64 | None = field("Size of the backup.", None)
    uploaded_bytes: Int64 | None = field("The part that no earlier backup had stored.", None)
    seconds: float | None = field("Duration of the backup.", None)
    warning: str | None = field("A problem that did not stop the backup, such as a damaged member.", None)
    location: str | None = field("Where the backup is stored.", None)
    cluster_uid: str | None = field("UID of the cluster that was backed up, as the store has it.", None)
    observed_generation: Int64 | None = field("Generation of the resource that this status describes.", None)
    conditions: list[BackupCondition] | None = field(
        "Ready is True once the backup has completed, and Stalled if it has failed or expired.",
        None,
        list_type="map",
        list_map_keys=["type"],
    )


class Drift(SchemaModel):
    """A manual change in the broker that the operator has reverted."""

    time: Time | None = field("When it was repaired.", None)
    message: str | None = field("What was repaired.", None)


class Condition(SchemaModel):
    """A condition of a resource that declares an object in the broker."""

    type: str = field("Ready or Stalled.")
    status: Literal["True", "False", "Unknown"] = field("Whether it holds.")
    reason: str | None = field("The cause in one word.", None)
    message: str | None = field("The cause and the remedy.", None)
    observed_generation: Int64 | None = field("The generation that was checked.", None)
    last_transition_time: Time | None = field("When the status last changed.", None)


class BrokerObjectStatus(SchemaModel):
    """The status of a resource that declares an object in the broker."""

    adoption_changes: str | None = field("What the resource changed when it adopted an existing object.", None)
    own_namespace: str | None = field("This resource's namespace, for the validation rules.", None, max_length=63)
    observed_generation: Int64 | None = field("The generation of the spec that this status describes.", None)
    applied_generation: Int64 | None = field("The last generation of the spec that was applied completely.", None)
    last_drift: Drift | None = field(
        "The last change that was made in the broker by hand, and that the operator undid.", None
    )
    conditions: list[Condition] | None = field(
        "The condition Ready, whose reason and message say why it is false, and Stalled if waiting will not help.",
        None,
        list_type="map",
        list_map_keys=["type"],
    )


class QueueStatus(BrokerObjectStatus):
    """The status of a SyblineQueue."""

    queue: str | None = field("Name of the queue in the broker.", None)
    messages: Int64 | None = field("All messages in the queue, in any state.", None)
    held_by: str | None = field("What holds messages back now, such as paused or a rate limit.", None)
    backlog: Int64 | None = field(
        "Unacked messages, plus those that further consumers would get now. Autoscalers use this figure.", None
    )
    ready: Int64 | None = field("Messages that wait for a consumer, including those that are held back.", None)
    unacked: Int64 | None = field("Messages that are delivered and not acked yet.", None)
    dead_letters: Int64 | None = field("Messages in the dead-letter queue.", None)
    retained: Int64 | None = field("Messages that a stream retains.", None)
    reader_lag: Int64 | None = field("Retained messages that a stream's slowest named reader has not acked.", None)
    pending_deletion: Int64 | None = field("Messages that a lowered retention deletes after its grace period.", None)
    warnings: list[str] | None = field("Options that have no effect, or name something that does not exist.", None)
    counts_changed_at: Time | None = field("When the counts were last written.", None)


class UserStatus(BrokerObjectStatus):
    """The status of a SyblineUser."""

    username: str | None = field("Name of the user in the broker.", None)
    tags: list[str] | None = field("The tags that were last applied.", None)
    secret_name: str | None = field("Name of the Secret.", None)
    secret_version: str | None = field("The resourceVersion of the Secret whose password is effective.", None)
    previous_password_until: Time | None = field(
        "Until when the previous password is accepted. It is absent if there is none.", None
    )


class ClaimedStatus(BrokerObjectStatus):
    """The status of a SyblineVhost, SyblineExchange, SyblineBinding or SyblinePolicy."""

    name: str | None = field("Name of the object in the broker. A binding has none.", None)
