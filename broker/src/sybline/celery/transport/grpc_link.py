"""What `setup` needs from a channel of the transport `sybline://`; see `links.py`."""

from collections.abc import Callable, Sequence
from typing import Any, Final

from sybline.celery.transport.fetching import call
from sybline.celery.transport.leases import Lease
from sybline.celery.transport.orphans import OrphanPoller
from sybline.client.declarations import JOBS_SINCE
from sybline.jobs.endings import Ending, with_ending
from sybline.jobs.queue_limits import LimitsRequest
from sybline.jobs.support import TOO_OLD, UnsupportedBrokerError, warn_of_missing_history
from sybline.queue_options.job_limits import LIMITS_TOO_NEW
from sybline.v1 import admin_pb2, queues_pb2

# State versions.
_FREES_KEYS_SINCE: Final = 9
_EXPIRES_KEYS_SINCE: Final = 10
_ORPHANS_SINCE: Final = 10
_SLOTS_AND_LIMITS_SINCE: Final = 10


class GrpcLink:
    """The link of one connection."""

    def __init__(self) -> None:
        self._state_version = 0

    def _has_version(self, channel: Any, version: int) -> bool:
        """Return whether the cluster has a state version. It never loses one."""
        if self._state_version < version:
            with channel.connection.shared.use_client() as broker:
                self._state_version = call(broker, "ListSettings", admin_pb2.ListSettingsRequest()).state_version
        return self._state_version >= version

    def check_broker(self, channel: Any) -> None:
        if not self._has_version(channel, JOBS_SINCE):
            raise UnsupportedBrokerError(TOO_OLD)

    def publish(self, channel: Any, send: Callable[[], object], *, needs_route: bool) -> bool:
        publisher = channel.connection.publisher
        before: int = publisher.duplicates
        send()
        return bool(publisher.duplicates > before)

    def set_job_defaults(
        self, channel: Any, queue: str, history_ms: int | None, request: LimitsRequest | None = None
    ) -> None:
        change = queues_pb2.ConfigureQueueRequest(name=queue, job_defaults=True, default_job_history_ms=history_ms)
        if request is not None:
            if request.limits and not self._has_version(channel, _SLOTS_AND_LIMITS_SINCE):
                raise UnsupportedBrokerError(LIMITS_TOO_NEW)
            change.MergeFrom(
                queues_pb2.ConfigureQueueRequest(job_limits=dict(request.limits), keep_job_limits=request.keeps)
            )
        with channel.connection.shared.use_client() as broker:
            options = call(broker, "Queues.ConfigureQueue", change).queue.effective_options
        if history_ms and not options.job_history_ms:
            warn_of_missing_history(queue)

    def has_slots(self, channel: Any) -> bool:
        return self._has_version(channel, _SLOTS_AND_LIMITS_SINCE)

    def set_slots(self, channel: Any, count: int, order: Sequence[str]) -> None:
        channel.set_slots(count, order)

    def set_error_text(self, message: Any, error: str, ending: Ending = Ending.USUAL) -> None:
        if isinstance(lease := message.channel.unacked.get(message.delivery_tag), Lease):
            lease.error, lease.has_failed = with_ending(error, ending), True

    def is_last_attempt(self, message: Any) -> bool:
        lease = message.channel.unacked.get(message.delivery_tag)
        return isinstance(lease, Lease) and 0 < lease.subscription.max_attempts <= lease.message.failures + 1

    def watch_orphans(self, consumer: Any, on_orphan: Callable[..., object]) -> Callable[[], None] | None:
        return OrphanPoller(consumer, on_orphan, lambda: self._has_version(consumer.channel, _ORPHANS_SINCE)).poll

    def is_redriven(self, message: Any) -> bool:
        lease = message.channel.unacked.get(message.delivery_tag)
        return isinstance(lease, Lease) and lease.message._is_redriven

    def expires_keys(self, channel: Any) -> bool:
        return self._has_version(channel, _EXPIRES_KEYS_SINCE)

    def free_key(self, channel: Any, queue: str, key: str) -> None:
        if self._has_version(channel, _FREES_KEYS_SINCE):
            with channel.connection.shared.use_client() as broker:
                call(broker, "Queues.FreeKey", queues_pb2.FreeKeyRequest(name=queue, unique_key=key, unacked_only=True))
