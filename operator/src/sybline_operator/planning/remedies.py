"""Says for the reason of every problem what the operator waits for, or what the user must do. Pure.

The condition Stalled quotes these texts. A reason in both tables may pass by itself, and the reconcile decides which
applies. What the spec itself asks for, such as an approval or suspended backups, counts as a wait.
docs/operations/troubleshooting.md lists the same reasons.
"""

from typing import Final

from sybline_operator.planning.losses import TOO_FEW_VOTERS
from sybline_operator.planning.reasons import Refusal
from sybline_operator.planning.troubles import DegradedReason

NEXT_STEP: Final[dict[str, str]] = {
    Refusal.SPEC_REFUSED: "correct the spec, or the object that the message names",
    Refusal.LOGIN_REFUSED: "correct the Secret, or set the annotation sybline.io/reset-admin to a new value",
    Refusal.RESTORE_FAILED: "correct the cause, or name another backup in spec.bootstrap.from.backup",
    Refusal.QUORUM_LOST: "bring the members back, or follow docs/operations/quorum-loss.md",
    Refusal.FOREIGN_CLUSTER: "find out where these disks came from; see docs/operations/quorum-loss.md",
    Refusal.FOREIGN_OBJECT: "delete or rename that object, or give the cluster another name",
    Refusal.FOREIGN_DISK: "if its data is not needed, delete the claim and then the pod",
    Refusal.DISK_CANNOT_GROW: "allow the expansion, change spec.storage.className, or go back to status.storageSize",
    Refusal.DISK_CANNOT_MOVE: "correct what the message names, or revert spec.storage.className",
    Refusal.DISK_DELETED: "delete the pod when the message says that it is safe; see docs/operations/storage.md",
    Refusal.NODE_SHARED: "move a member to another node, or set spec.scheduling.topologySpreadConstraints to []",
    Refusal.MESSAGES_LOST: "bring back a good copy, or run `sybline lost-messages discard`",
    Refusal.STATE_DISPUTED: "choose the right state; see docs/operations/damaged-data.md#no-majority-decides",
    Refusal.CERTIFICATE_UNUSABLE: "provide a certificate that members can use",
    Refusal.CERTIFICATE_EXPIRED: "renew the certificate at its source",
    Refusal.SETTINGS_REFUSED: "correct spec.config, or set a newer spec.image",
    Refusal.MEMBERS_TOO_OLD: "upgrade during a hibernation, or revert the spec; see docs/operations/upgrade.md",
    Refusal.RECOVERY_REFUSED: "correct or remove what the message names",
    Refusal.CERTIFICATE_REFUSED: "correct spec.tls, or replace the Secret that the message names",
    Refusal.BACKUP_FAILED: "correct the cause; without a schedule or a move, then create a SyblineBackup",
    Refusal.BACKUPS_MISSED: "let Kubernetes create the Jobs of the CronJob",
    Refusal.CONSOLE_REFUSED: "correct spec.console",
    Refusal.POD_MONITOR_REFUSED: "correct spec.monitoring",
    Refusal.MEMORY_LIMIT_LOW: "raise spec.resources.limits.memory",
}
AWAITED: Final[dict[str, str]] = {
    Refusal.SPEC_REFUSED: "the missing object, or for the API server to accept one",
    Refusal.LOGIN_REFUSED: "the admin Secret, or for a member to reset the password",
    Refusal.RESTORE_FAILED: "the restore's pod to start",
    Refusal.RECOVERY_REFUSED: "a recovery to be offered",
    Refusal.NO_QUORUM: "a majority of the members",
    Refusal.POD_CANNOT_START: "Kubernetes to start a pod, or for a corrected spec",
    Refusal.NOT_SAFE_TO_STOP: "a member to become safe to stop",
    Refusal.NOT_SAFE_TO_REMOVE: "the remaining members to be healthy",
    Refusal.NOBODY_TO_LEAD: "a member that can lead",
    Refusal.LEADER_WITHOUT_DISK: "the next election",
    Refusal.RESTART_WAITS: "an approval or a maintenance window",
    Refusal.OLD_DISKS_RETAINED: "the deletion of retained claims of another storage class",
    Refusal.NODE_LOST: "a node to return",
    Refusal.DISK_UNREACHABLE: "the node of a disk to accept its pod",
    Refusal.CERTIFICATE_MISSING: "a certificate",
    Refusal.CERTIFICATE_EXPIRING: "a renewed certificate",
    Refusal.CERTIFICATE_REFUSED: "the API server to accept the objects for certificates",
    Refusal.OBJECT_NOT_WRITTEN: "the API server to write an object",
    Refusal.PUBLISHES_REFUSED: "free disk space or memory",
    Refusal.SESSION_STORE_UNREACHABLE: "Redis",
    Refusal.BACKUP_FAILED: "the next backup",
    Refusal.BACKUPS_MISSED: "a running backup to end, or for spec.backup.suspend to be removed",
    Refusal.BACKUP_TOO_OLD: "the next backup",
    Refusal.VERIFICATION_FAILED: "the next verification",
    Refusal.CONSOLE_REFUSED: "the API server to accept the console's objects",
    Refusal.CONSOLE_UNAVAILABLE: "the console's pod",
    Refusal.POD_MONITOR_REFUSED: "the API server to accept the PodMonitor",
    Refusal.SCRAPES_MISSED: "Prometheus",
    Refusal.OOM_KILLED: "a higher memory limit, or a day without an OOM kill",
    Refusal.MEMORY_LIMIT_LOW: "the restart that applies the new memory limit",
    DegradedReason.PODS_MISSING: "pods to become ready",
    DegradedReason.MEMBERS_UNFIT: "members to catch up",
    DegradedReason.RESOURCES_SHORT: "a resource alarm to clear",
    DegradedReason.DATA_DAMAGED: "the repair of damaged files",
    DegradedReason.FEWER_VOTERS: "members to join",
    TOO_FEW_VOTERS: "members to join",
}
