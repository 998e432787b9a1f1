"""The objects that the API needs from the rest of the member. `app` builds them once."""

import math
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from enum import Enum
from typing import TYPE_CHECKING, Protocol

from sybline import limits
from sybline.auth.passwords import PasswordHasher
from sybline.auth.throttle import LoginThrottle
from sybline.clock import Clock
from sybline.delivery.in_flight import InFlightMemory, MemoryHolder
from sybline.delivery.polls import RecentPolls
from sybline.queue_options import QueueOptions
from sybline.replication.interface import PinnedSnapshot, ReplicatedLog
from sybline.state_machine.commands import Caller
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.vhosts.names import DEFAULT_VHOST
from sybline.util.memory_budget import largest_request_bytes
from sybline.util.memory_room import MemoryRoom

if TYPE_CHECKING:
    from sybline.auth.client_certificates import CertificateReader
    from sybline.auth.issuers import TokenVerifier
    from sybline.service.stored_sessions import (
        ExternalStoreSessions,  # it imports Redis's client, which few members need
    )


class CallMetrics(Protocol):
    """The metrics that the API counts. `telemetry.metrics.Metrics` implements it."""

    def grpc_started(self, path: str) -> None: ...

    def grpc_handled(self, path: str, code_name: str, seconds: float) -> None: ...

    def grpc_panicked(self) -> None: ...

    def login_failed(self) -> None: ...


class SettingSource(Enum):
    """Where the effective value of a setting comes from."""

    MEMBER = "member"  # each member's own configuration, until a leader has stored its value
    LEADER = "leader"
    ADMINISTRATOR = "administrator"


@dataclass(frozen=True, slots=True)
class ClusterWideSetting:
    """A cluster-wide setting. Values are text as in a configuration file, and empty if the setting is unset."""

    name: str
    value: str  # the effective value
    own: str  # in the configuration of this member
    source: SettingSource


class InvalidSetting(Exception):
    """The value of a cluster-wide setting is invalid. The message names the allowed values."""


class ClusterSettingsView(Protocol):
    """The cluster-wide settings. Each may change while the member runs."""

    def token_ms(self) -> int: ...

    def lease_ms(self) -> int: ...

    def retention_grace_ms(self) -> int: ...

    def queue_defaults(self) -> QueueOptions: ...

    def list_settings(self) -> Sequence[ClusterWideSetting]: ...

    def normalize_value(self, name: str, text: str) -> str: ...


@dataclass(frozen=True, slots=True)
class CertificateInUse:
    """A certificate that this member presents to new connections."""

    usage: str  # "clients" or "peers"
    left_s: float  # negative once it has expired
    ends_soon: bool  # it should have been replaced by now


@dataclass(frozen=True, slots=True)
class MemberHealthInfo:
    """The part of this member's status that the replication layer does not know."""

    version: str
    not_ready_because: str  # empty if the member is ready
    log_bytes: int
    log_live_bytes: int
    disk_free_bytes: int
    config_sha256: str = ""  # of the applied configuration file
    settings_pending: tuple[str, ...] = ()  # keys that wait for a restart
    settings_refused_because: str = ""
    alarms: tuple[str, ...] = ()  # the names of the resources with an alarm
    session_store_unreachable_because: str = ""
    issuer_problems: tuple[str, ...] = ()  # why keys of token issuers cannot be refreshed
    settings_outweighed: tuple[str, ...] = ()  # this member's settings that the cluster overrides
    certificates: tuple[CertificateInUse, ...] = ()  # empty without TLS
    scrapes: int = 0  # of the metrics, by Prometheus
    last_scrape_age_s: float = 0.0
    grpc_engine: str = ""  # its name and version


@dataclass(frozen=True, slots=True)
class ApiContext:
    """The dependencies of the API's handlers."""

    log: ReplicatedLog
    # Returns the current state machine. Installing a snapshot replaces it, so do not keep a reference.
    machine: Callable[[], StateMachine]
    cluster_id: str
    hasher: PasswordHasher
    throttle: LoginThrottle
    polls: RecentPolls
    clock: Clock
    metrics: CallMetrics
    settings: ClusterSettingsView
    member_health_info: Callable[[], MemberHealthInfo]
    election_s: float  # a member that has been silent for this long is unhealthy
    # Returns the first administrator's name and password from the settings. It reads a file.
    first_admin: Callable[[], tuple[str, str] | None] = lambda: None
    # The same password as release 0.1.0 may have hashed it, if it has white space around it in the settings.
    earlier_admin_passwords: tuple[str, ...] = ()
    # Returns whether clients know one address for all members. This may change while the member runs.
    has_shared_address: Callable[[], bool] = lambda: False
    stored_sessions: "ExternalStoreSessions | None" = None  # None if all sessions are in the log
    tokens: "TokenVerifier | None" = None  # None if no issuer is trusted
    certificates: "CertificateReader | None" = None  # None if a certificate is no login
    open_snapshot: Callable[[], Awaitable[PinnedSnapshot]] | None = None  # for backups; None without a disk
    disk_headroom: Callable[[], float] = lambda: math.inf  # Publishes are blocked when it falls below 1.
    has_ticks: bool = True  # false for the copy of a dry run, where deferred work is never done
    has_audit_log: bool = True  # false for in-memory clusters
    body_bytes_max: int = limits.BODY_BYTES_DEFAULT
    # Larger requests are read up to this size, so that they can be rejected with a reason.
    refused_request_bytes_max: int = limits.REFUSED_REQUEST_BYTES_MAX
    in_flight: InFlightMemory = field(default_factory=InFlightMemory)
    default_vhost: str = "/"  # The name of the default virtual host.

    def find_vhost(self, name: str) -> int | None:
        """Return the number of a virtual host in the local state. An empty name means the default one.

        If `default_vhost` is set to the name of an existing virtual host, the existing one takes precedence.
        """
        found = self.machine().vhost_number(name)
        return DEFAULT_VHOST if found is None and name == self.default_vhost else found

    def memory_holder(self, caller: Caller, *, by_user: bool = False) -> MemoryHolder:
        """Return the owner of a caller's memory reservations: its session or its user."""
        name = caller.account.encode() if by_user else caller.consumer
        return MemoryHolder(name, caller.vhost, self.machine().vhost(caller.vhost).max_share)

    def vhost_names(self) -> dict[int, str]:
        """Return the name of each virtual host, by number."""
        return self.machine().vhost_names() | {DEFAULT_VHOST: self.default_vhost}

    def vhost_name(self, number: int) -> str:
        """Return the name of a virtual host, which is empty once it is deleted."""
        return self.machine().vhost(number).name if number else self.default_vhost

    @property
    def room(self) -> MemoryRoom:
        return self.in_flight.room

    @property
    def request_bytes_max(self) -> int:
        """Return the size of the largest request that is accepted."""
        return largest_request_bytes(self.body_bytes_max)

    @property
    def read_bytes_max(self) -> int:
        """Return the size limit up to which the transport reads a request.

        It may exceed `request_bytes_max`, so that an oversized request can be rejected with a descriptive error.
        """
        return max(self.request_bytes_max, self.refused_request_bytes_max)
