"""The parts of the spec about backups and restores, with the defaults of the CRD. Pure."""

from datetime import timedelta
from typing import Literal

from pydantic import Field

from sybline import limits
from sybline_operator.json_object import Json
from sybline_operator.resource.metadata import Metadata
from sybline_operator.resource.part import Duration, Part, SecretKeyRef, TimeZone


class CaRef(SecretKeyRef):
    """The CAs that verify an S3 server."""

    key: str = "ca.crt"


class EncryptionKeyRef(SecretKeyRef):
    """The key that encrypts backups."""

    key: str = "key"


class JobTemplate(Metadata):
    """Additions to the pods that take, verify and restore backups."""

    env: list[Json] = []
    resources: Json = {}


class S3(Part):
    """A location in S3, and how to reach it."""

    url: str
    secret_name: str = ""
    service_account_name: str = ""
    endpoint: str = ""  # Empty means Amazon S3.
    region: str = "us-east-1"
    addressing_style: Literal["Path", "Virtual"] | None = None
    ca_secret_ref: CaRef | None = None
    encryption_key_secret_ref: EncryptionKeyRef | None = None


class Backup(Part):
    """Where and when the cluster is backed up."""

    s3: S3
    schedule: str = ""  # Empty means only on request.
    verify_schedule: str = ""
    time_zone: TimeZone = "UTC"
    suspend: bool = False
    keep: int = Field(default=14, ge=1)
    keep_for: str = ""
    rate_mib_per_second: int = Field(default=limits.BACKUP_MIB_PER_S_DEFAULT, ge=1, alias="rateMiBPerSecond")
    timeout: Duration = timedelta(hours=6)
    max_age: Duration = timedelta(hours=26)
    certificate_secret_name: str = ""
    resources: Json = {}


class RestoreSource(Part):
    """The backup that a new cluster begins with."""

    s3: S3 | None = None  # None means that of spec.backup.
    backup: str = "latest"
    cluster_id: str = ""
    if_none: Literal["Fail", "Empty"] = "Fail"
    timeout: Duration = timedelta(hours=6)


class Bootstrap(Part):
    """How a new cluster begins."""

    source: RestoreSource | None = Field(default=None, alias="from")
