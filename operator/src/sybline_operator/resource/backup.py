"""The parts of the spec about backups and restores, and the spec of a SyblineBackup. Pure."""

from datetime import timedelta
from typing import Annotated, Final, Literal

from sybline import limits
from sybline_operator.json_object import Json
from sybline_operator.resource.metadata import (
    PodMetadata,
)
from sybline_operator.resource.part import (
    Duration,
    Positive,
    SchemaModel,
    SecretKeyRef,
    TimeZone,
)
from sybline_operator.resource.schema import Rule, Schema, field
from sybline_operator.resource.shapes import EnvVar, Resources

# The API server stores this default, so a resource does not show whether a user has asked for it.
_KEEP_DEFAULT: Final = 14
SecretName = Annotated[str, Schema(max_length=253, pattern="^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$")]
SecretKey = Annotated[str, Schema(max_length=253, pattern="^[-._a-zA-Z0-9]+$")]
Schedule = Annotated[
    str,
    Schema(
        max_length=128,
        rules=[
            Rule(
                "self.matches('^(@.+|[^ ]+( +[^ ]+){4})$')",
                "a schedule has five fields (minute, hour, day, month, weekday), or is a name such as @daily",
            )
        ],
    ),
]


class CaRef(SecretKeyRef):
    """A reference to the CA bundle that verifies an S3 server."""

    name: SecretName = field("Name of the Secret.")
    key: SecretKey = field("Key of the PEM file.", "ca.crt")


class EncryptionKeyRef(SecretKeyRef):
    """The key that encrypts backups."""

    name: SecretName = field("Name of the Secret.")
    key: SecretKey = field("Key of the value, which has at least 32 random characters.", "key")


class JobTemplate(PodMetadata):
    """Additions to the pods that take, verify and restore backups."""

    env: list[Json] = field(
        "Environment variables, such as HTTPS_PROXY and NO_PROXY. Members are reached without the proxy.",
        [],
        shape=list[EnvVar],
        max_items=64,
    )
    resources: Json = field(
        "Compute resources. Defaults to the members' limits, and requests of 50m CPU and 128Mi memory.",
        {},
        shape=Resources,
    )


class S3(SchemaModel):
    """A location in S3, and how to reach it."""

    url: str = field(
        "The location, as s3://BUCKET/PREFIX. The bucket must exist.",
        max_length=512,
        pattern=r"^s3://[A-Za-z0-9][A-Za-z0-9_.-]+(/\S*)?$",
    )
    secret_name: SecretName = field(
        "Secret with the keys AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and optionally AWS_SESSION_TOKEN. Only Jobs "
        "read it, not members.",
        "",
    )
    service_account_name: SecretName = field(
        "ServiceAccount of the Jobs, for a role through IRSA or EKS Pod Identity. Its pods get no token for the "
        "Kubernetes API.",
        "",
    )
    endpoint: str = field(
        "URL of the S3 server. Defaults to Amazon S3.", "", max_length=512, pattern=r"^https?://[^\s/@]+(/\S*)?$"
    )
    region: str = field("Region of the bucket.", "us-east-1", max_length=63, pattern="^[A-Za-z0-9-]+$")
    addressing_style: Literal["Path", "Virtual"] | None = field(
        "Whether the bucket is in the path or in the host name. Defaults to Path with an endpoint, otherwise to "
        "Virtual.",
        None,
    )
    ca_secret_ref: CaRef | None = field("CAs that verify the S3 server, instead of the public ones.", None)
    encryption_key_secret_ref: EncryptionKeyRef | None = field(
        "Key that encrypts backups before the upload. Without a copy of it, they cannot be restored.", None
    )
    rules = (
        Rule(
            "has(self.secretName) || has(self.serviceAccountName)",
            "name the credentials in secretName, or a ServiceAccount with a role in serviceAccountName",
        ),
    )


class Backup(SchemaModel):
    """Where and when the cluster is backed up."""

    s3: S3 = field("Where backups are stored.")
    schedule: Schedule = field(
        'When to back up, as in a CronJob: five fields such as "0 3 * * *", or @daily. If absent, backups are taken '
        "only on request.",
        "",
    )
    verify_schedule: Schedule = field(
        "When to check that the latest backup restores. Each check downloads the whole backup.", ""
    )
    time_zone: TimeZone = field("Time zone of the schedules, such as Europe/Berlin.", "UTC", max_length=64)
    suspend: bool = field("Suspends the schedules.", False)
    final: bool | None = field(
        "With spec.hibernate, disconnects all clients and takes a final backup, for a move. The cluster then wakes "
        "only if the annotation sybline.io/discard-final-backup has that backup's id.",
        None,
    )
    keep: Positive = field(
        "Number of newest backups to keep, scheduled and requested ones together. Those of a cluster that this one was "
        "restored from are never deleted.",
        _KEEP_DEFAULT,
        maximum=10_000,
    )
    keep_for: str = field(
        "Also keeps every backup that is younger than this, such as 30d. Defaults to 1d, unless keep is below 14.",
        "",
        pattern="^[1-9][0-9]{0,4}[dh]$",
    )
    keep_hourly: Positive | None = field(
        "Also keeps one backup for each of the last so many hours.", None, maximum=1_000
    )
    keep_daily: Positive | None = field(
        "Also keeps one backup for each of the last so many days, in UTC. Defaults to 14, unless keep is below 14.",
        None,
        maximum=1_000,
    )
    rate_mib_per_second: Positive = field(
        "Rate limit of a backup.", limits.BACKUP_MIB_PER_S_DEFAULT, alias="rateMiBPerSecond", maximum=100_000
    )
    timeout: Duration = field(
        "A backup or a verification fails after this time.", timedelta(hours=6), pattern="^[1-9][0-9]{0,4}[hms]$"
    )
    max_age: Duration = field(
        "With a schedule, the condition BackedUp and an alert report a last backup that is older than this. Raise it "
        "if you back up less often than daily.",
        timedelta(hours=26),
        pattern="^[1-9][0-9]{0,4}[hms]$",
    )
    certificate_secret_name: SecretName = field(
        "Secret with tls.crt and tls.key for the backup Jobs. Required if tls.clientAuth is Required.", ""
    )
    resources: Json = field("Compute resources of the Jobs, unless jobTemplate has some.", {}, shape=Resources)

    @property
    def retention_by_age(self) -> dict[str, str | int | None]:
        """Return keepFor, keepHourly and keepDaily with their defaults. Only a lower `keep` asks for fewer backups."""
        age, days = ("1d", 14) if self.keep >= _KEEP_DEFAULT else (None, None)
        return {"for": self.keep_for or age, "hourly": self.keep_hourly, "daily": self.keep_daily or days}


class RestoreSource(SchemaModel):
    """The backup from which a new cluster is restored."""

    s3: S3 | None = field("Where the backup is stored. Defaults to backup.s3.", None)
    backup: str = field(
        "Id of the backup, or latest.",
        "latest",
        max_length=64,
        pattern="^(latest|([0-9a-f]{16}/)?[0-9]{8}T[0-9]{6}Z-[0-9]+)$",
    )
    cluster_id: str = field(
        "Source cluster as NAMESPACE.NAME. Defaults to this cluster or, if s3 names another location than backup.s3, "
        "to the only cluster there.",
        "",
        max_length=253,
        pattern=r"^\S+$",
    )
    if_none: Literal["Fail", "Empty"] = field(
        "What happens if the location has no backup of this cluster. Empty starts an empty cluster, so that the same "
        "manifest serves for the first installation. An unreachable store always fails.",
        "Fail",
    )
    suspend_expiry: bool | None = field(
        "Keeps TTLs, queue expiry and retention from deleting messages until `sybline expiry resume` is run.", None
    )
    timeout: Duration = field(
        "The Job fails after this time, and the next one resumes its download. Defaults to 6h.",
        timedelta(hours=6),
        pattern="^[1-9][0-9]{0,4}[hms]$",
        stored_default=None,
    )


class Bootstrap(SchemaModel):
    """The `spec.bootstrap` section, which optionally restores a new cluster from a backup."""

    source: RestoreSource | None = field(
        "Restores a backup instead of starting empty. The source cluster may have had another name, but must have "
        "had the same pepper.",
        None,
        alias="from",
    )


class BackupClusterRef(SchemaModel):
    """The cluster of a SyblineBackup."""

    name: str = field("Name of the cluster.", max_length=52, pattern="^[a-z]([-a-z0-9]*[a-z0-9])?$")


class BackupSpec(SchemaModel):
    """The spec of a SyblineBackup."""

    cluster: BackupClusterRef = field("The SyblineCluster, which must be in the same namespace.")
    full: bool = field("Uploads every chunk again, which repairs chunks that were damaged in the store.", False)
    pinned: bool | None = field(
        "Keeps the backup until `sybline backup unpin` is run, whatever the retention is.", None
    )
    rules = (Rule("self == oldSelf", "a SyblineBackup runs once and cannot be changed; create another one"),)
