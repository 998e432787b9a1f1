"""Has a worker hear which of its tasks are cancelled, and stop those that must be terminated (ADR-0081)."""

from typing import Any, Final

from celery.concurrency.base import BasePool

from sybline.amqp_codec.extensions import CANCELS_CAPABILITY, CANCELS_QUEUE
from sybline.celery.application.workers.cancelled_runs import mark_cancelled
from sybline.celery.application.workers.pooled import list_pooled
from sybline.celery.channels import watch_returns
from sybline.jobs.cancelling import LINEAGE_HEADER

_SIGNAL: Final = "SIGKILL"  # A task that hangs in a library may never handle another one.


def watch_cancels(consumer: Any, channel: Any, *, is_resumable: bool = True) -> None:
    """Ask for the notices of a channel's tasks, before it has any."""
    cannot_stop = "" if is_resumable else "the settings of its worker turn resuming off"
    if getattr(consumer.pool.terminate_job, "__func__", None) is BasePool.terminate_job:
        cannot_stop = f"its pool {type(consumer.pool).__module__.rpartition('.')[2]} cannot interrupt a task"

    def on_notice(_error: Any, _key: str, message: Any) -> None:
        for lease in (leases := consumer.resumer.leases).note_cancelled(message.body):
            if lease.job is not None:
                mark_cancelled(lease.job.id, lease.job.request_dict.get(LINEAGE_HEADER))
            if cannot_stop or not ((notice := leases.cancellation_of(lease)) and notice.terminate):
                continue
            if consumer.hub is None:  # The stop may wait for the task's greenlet, which needs the lock of the acks.
                consumer.timer.call_after(0, _stop, (consumer.pool, lease.job))
            else:
                consumer.acks.submit(_stop, consumer.pool, lease.job)

    if channel.connection.server_properties["capabilities"].get(CANCELS_CAPABILITY):
        watch_returns(channel, CANCELS_QUEUE, on_notice)
        channel.queue_declare(CANCELS_QUEUE, passive=True, nowait=True, arguments={"cannot_stop": cannot_stop})


def _stop(pool: Any, request: Any) -> None:
    if request in list_pooled():  # Otherwise its process may have another task by now.
        request.terminate(pool, _SIGNAL)
