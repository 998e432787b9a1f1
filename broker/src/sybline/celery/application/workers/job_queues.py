"""Gives each queue of a worker the job defaults and the application's limits, before its first task (ADR-0069)."""

import logging
from functools import partial
from typing import Any, Final

from sybline.jobs.queue_limits import WorkerLimits, explain_missing_limits
from sybline.jobs.support import apply_job_defaults

RETRY_S: Final = 10.0
log = logging.getLogger(__name__)


def is_temporary(queue: Any) -> bool:
    """Return whether a queue gets no job defaults, because it could leave a dead-letter queue behind."""
    return bool(queue.auto_delete or queue.exclusive)


class JobQueues:
    """The queues of one `JobConsumer`."""

    def __init__(self, consumer: Any, app: Any) -> None:
        self._consumer = consumer
        self._history_ms = app.sybline_options.history_ms
        self._limits = WorkerLimits(app.sybline_options.queue_limits)
        self.withheld: dict[str, Any] = {}  # The queues of this connection that lack their defaults or limits.

    def prepare_new(self) -> None:
        """Prepare the queues that are not consumed yet, and set aside those that lack their defaults or limits."""
        consumer, tasks = self._consumer, self._consumer.task_consumer
        for queue in [each for each in tasks.queues if not tasks.consuming_from(each)]:
            if problem := self._prepare(queue):
                log.error("%s", problem)
                tasks.cancel_by_queue(queue.name)
                self.withheld[queue.name] = queue
                consumer.timer.call_after(RETRY_S, consumer.call_soon, (self._retry, queue.name, queue))

    def _retry(self, name: str, queue: object) -> None:
        if self.withheld.get(name) is queue:
            del self.withheld[name]
            self._consumer.add_task_queue(name)

    def _prepare(self, queue: Any) -> str:
        """Return why a queue must not be consumed, or ""."""
        request = self._limits.request_for(queue.name)
        if not self._consumer.uses_amqp:
            return ""
        if is_temporary(queue):
            reason = "an auto-delete or exclusive queue cannot have them"
            return explain_missing_limits(queue.name, reason) if request.limits else ""
        vhost, declare = self._consumer.connection.virtual_host or "", partial(self._declare, queue.name)
        if not (problem := apply_job_defaults(queue.name, vhost, self._history_ms, request, declare)):
            self._limits.note_deployed(queue.name)
        return problem

    def _declare(self, queue: str, arguments: dict[str, object]) -> Exception | None:
        """Return the error if the broker has rejected the arguments."""
        connection = self._consumer.connection
        with connection.channel() as channel:  # An error closes it.
            try:
                channel.queue_declare(queue, passive=True, arguments=arguments)
            except connection.connection_errors:
                raise
            except connection.channel_errors as error:
                return error  # type: ignore[no-any-return]  # kombu is not checked
        return None


def warn_of_unknown_queues(app: Any) -> None:
    """Log the names in `setup` that look misspelled. Only a call can name a queue in any other way."""
    known = {*app.amqp.queues, *(str(getattr(task, "queue", "")) for task in app.tasks.values())}
    for name in dict.fromkeys([*app.sybline_options.queue_limits, *app.sybline_options.queue_order]):
        if name not in known and repr(name) not in repr(app.conf.task_routes):
            log.warning(
                "sybline.celery.setup names the queue %s, but neither this worker, a task nor a route does", name
            )
