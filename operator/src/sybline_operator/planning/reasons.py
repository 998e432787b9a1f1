"""Enumerates the reasons used in events and conditions. Pure.

A step's event uses the step's name as its reason. A `Refusal` is a condition reason for a blocking problem, and emits
an event when it first appears.
"""

from enum import StrEnum
from typing import Final, get_args

from sybline_operator.planning.steps import CertificateStep, Step

STEPS: Final = frozenset(step.__name__ for step in get_args(Step)) | frozenset(CertificateStep)
HIBERNATED: Final = "Hibernated"  # A condition, and the reason of each one that spec.hibernate explains.
AWAKE: Final = "Awake"


class Refusal(StrEnum):
    """The reasons why the operator cannot apply the spec until something changes."""

    SPEC_REFUSED = "SpecRefused"  # the spec is invalid
    QUORUM_LOST = "QuorumLost"  # no majority is expected to come back: an administrator has to decide
    RECOVERY_REFUSED = "RecoveryRefused"  # the annotation is not the request in the status
    LOGIN_REFUSED = "LoginRefused"  # members serve, but reject the operator's login
    NO_QUORUM = "NoQuorum"  # no quorum confirms a leader, so no step is safe
    POD_CANNOT_START = "PodCannotStart"  # the scheduler or the kubelet says why
    NOT_SAFE_TO_STOP = "NotSafeToStop"  # The members' stop verdict is no.
    NOT_SAFE_TO_REMOVE = "NotSafeToRemove"  # too few of the remaining members would be healthy
    NOBODY_TO_LEAD = "NobodyToLead"  # no other member can lead
    CERTIFICATE_MISSING = "CertificateMissing"  # there is no certificate yet
    CERTIFICATE_UNUSABLE = "CertificateUnusable"  # members could not use the given certificate
    CERTIFICATE_EXPIRING = "CertificateExpiring"  # its source has not renewed it in time
    CERTIFICATE_EXPIRED = "CertificateExpired"  # the current certificate has expired
    CERTIFICATE_REFUSED = "CertificateRefused"  # the API server rejects the objects for certificates
    LEADER_WITHOUT_DISK = "LeaderWithoutDisk"  # a member still leads although its pod has another disk
    DISK_CANNOT_GROW = "DiskCannotGrow"  # the class, the quota or the volume does not allow it
    DISK_CANNOT_MOVE = "DiskCannotMove"  # to another storage class
    OLD_DISKS_RETAINED = "OldDisksRetained"  # claims without a member still have the previous class
    RESTART_WAITS = "RestartWaits"  # for an approval or a window
    FOREIGN_CLUSTER = "ForeignCluster"  # the leader that responds belongs to another cluster
    FOREIGN_OBJECT = "ForeignObject"  # an object that the operator needs exists and has another owner
    FOREIGN_DISK = "ForeignDisk"  # a claim of another cluster or program is in the way
    NODE_LOST = "NodeLost"  # the node may come back; only an administrator can know that it will not
    NODE_SHARED = "NodeShared"  # members on one node are lost together
    DISK_UNREACHABLE = "DiskUnreachable"  # no node that may run the pod can use its disk
    DISK_DELETED = "DiskDeleted"  # a disk will be deleted with its pod, and too few others have its messages
    MESSAGES_LOST = "MessagesLost"  # no member has a good copy; only an administrator may discard them
    STATE_DISPUTED = "StateDisputed"  # the states of members differ, and no majority decides
    OBJECT_NOT_WRITTEN = "ObjectNotWritten"  # the API server or a webhook could not write an object
    BACKUP_FAILED = "BackupFailed"  # the last backup failed, or the next one cannot start
    BACKUPS_MISSED = "BackupsMissed"  # two scheduled runs in a row have not started
    BACKUP_TOO_OLD = "BackupTooOld"
    VERIFICATION_FAILED = "VerificationFailed"  # the latest backup does not restore, or cannot be checked
    RESTORE_FAILED = "RestoreFailed"  # no member starts until the restore succeeds
    CONSOLE_REFUSED = "ConsoleRefused"
    CONSOLE_UNAVAILABLE = "ConsoleUnavailable"  # its pod is rejected, or cannot start
    OOM_KILLED = "OOMKilled"
    MEMORY_LIMIT_LOW = "MemoryLimitLow"
    POD_MONITOR_REFUSED = "PodMonitorRefused"  # its CRD may be missing
    SCRAPES_MISSED = "ScrapesMissed"  # Prometheus does not use the PodMonitor
    PUBLISHES_REFUSED = "PublishesRefused"  # a disk or the memory of a member is almost full
    # Members reject logins, for example after a wrong Redis password.
    SESSION_STORE_UNREACHABLE = "SessionStoreUnreachable"
    SETTINGS_REFUSED = "SettingsRefused"  # A member keeps its previous settings.
    MEMBERS_TOO_OLD = "MembersTooOld"  # Their state version is too low for a rolling restart.


# Only a user can resolve these refusals, and the user's change triggers a reconcile.
FOR_THE_USER: Final = frozenset(
    {
        Refusal.SPEC_REFUSED,
        Refusal.FOREIGN_OBJECT,
        Refusal.FOREIGN_DISK,
        Refusal.FOREIGN_CLUSTER,
        Refusal.DISK_CANNOT_GROW,
        Refusal.DISK_CANNOT_MOVE,
        Refusal.POD_CANNOT_START,
        Refusal.LOGIN_REFUSED,
    }
)


def rejected_step_reason(step: str) -> str:
    """Return the condition reason for a step that the API server or the broker rejected: `<Step>Refused`."""
    return f"{step}Refused"


REFUSALS: Final = frozenset(Refusal) | {rejected_step_reason(step) for step in STEPS}
