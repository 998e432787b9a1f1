"""The API's dependencies for a one-member cluster in memory, which `sybline.testing` and dry runs use."""

from typing import Final

from sybline import limits
from sybline.auth.passwords import PasswordHasher
from sybline.auth.throttle import LoginThrottle
from sybline.clock import Clock
from sybline.delivery.polls import RecentPolls
from sybline.queue_options import DEFAULTS, QueueOptions
from sybline.replication.lone_log import InMemoryLog
from sybline.service.context import ApiContext, ClusterSettingsView, ClusterWideSetting, MemberHealthInfo

_CLUSTER_ID: Final = "test"
FOREVER_MS: Final = 10**12


def build_in_memory_context(
    log: InMemoryLog, clock: Clock, hasher: PasswordHasher, settings: ClusterSettingsView
) -> ApiContext:
    """Return the API's dependencies, without metrics and without an audit log."""
    return ApiContext(
        log=log,
        machine=lambda: log.machine,
        cluster_id=_CLUSTER_ID,
        hasher=hasher,
        throttle=LoginThrottle(clock),
        polls=RecentPolls(clock),
        clock=clock,
        metrics=_NoMetrics(),
        settings=settings,
        member_health_info=lambda: MemberHealthInfo("", "", 0, 0, 0),
        election_s=1.0,
        has_audit_log=False,
    )


class FixedSettings:
    """Settings under which nothing expires. New values are accepted and have no effect."""

    def token_ms(self) -> int:
        return FOREVER_MS

    def lease_ms(self) -> int:
        return limits.LEASE_RENEWAL_MS_MAX

    def retention_grace_ms(self) -> int:
        return 0

    def queue_defaults(self) -> QueueOptions:
        return DEFAULTS

    def list_settings(self) -> tuple[ClusterWideSetting, ...]:
        return ()

    def normalize_value(self, name: str, text: str) -> str:
        return text


class _NoMetrics:
    """Discards all metrics."""

    def grpc_started(self, path: str) -> None: ...

    def grpc_handled(self, path: str, code_name: str, seconds: float) -> None: ...

    def grpc_panicked(self) -> None: ...

    def login_failed(self) -> None: ...
