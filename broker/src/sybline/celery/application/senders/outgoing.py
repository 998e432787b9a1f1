"""A task on its way to the broker."""

from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final, Literal

from amqp.exceptions import MessageNacked
from celery.app.task import Context
from celery.backends.base import DisabledBackend

from sybline.amqp_codec.properties import UNIQUE_KEY_HEADER
from sybline.celery.application.senders.unsent_links import divert
from sybline.celery.channels import check_broker, publish_confirmed, uses_amqp
from sybline.client.amqp_workers.failover import is_follow_up
from sybline.clock import SystemClock
from sybline.jobs.cancelling import LINEAGE_HEADER
from sybline.jobs.schedule_headers import SCHEDULE_HEADER

# The keywords of a call that continues a job. The last counts only if the running task has a successor.
_CONTINUING: Final = ("retries", "parent_id", "replaced_task_nesting", "task_id")
_CLOCK: Final = SystemClock()


@dataclass(eq=False)
class OutgoingTask:
    """One call of `send_task`."""

    name: str
    call: dict[str, Any]  # The keywords of that call.
    id: str = ""
    body: Any = None
    options: dict[str, Any] = field(default_factory=dict)  # The keywords of kombu's `Producer.publish`.
    state: Literal["unsent", "unconfirmed", "stored", "duplicate", "rejected"] = "unsent"
    position: int = 0  # In its batch.
    is_debounced: bool = False
    is_revocable: bool = True  # The relay of an outbox repeats a task with its id, so it can be its own duplicate.
    eta: str = ""  # If the broker delays it.
    was_unroutable: bool = False
    waits_for_room: bool = False  # It is a follow-up, whose error would fail its job.
    parent: Any = None  # The request of the running task that it continues.
    ancestor: Any = None  # Likewise, but never that of a task whose own code sends a new job.
    number: str = ""  # Its sequence header, until the broker has answered that attempt.
    may_have_copy: bool = False  # An attempt without a number got no answer.
    # A weak reference, because a result that is freed late cancels the wait of another one with its id.
    result: Callable[[], Any] | None = None
    send_event: Callable[[Any], object] | None = None  # Publishes `task-sent` with a producer, after the confirm.

    def remove_eta(self) -> None:
        """Keep a worker from waiting for the eta too, unless a receiver of a signal has chosen another one."""
        if self.eta and self.options["headers"].get("eta") == self.eta:
            self.options["headers"] = self.options["headers"] | {"eta": None}
        elif self.eta and isinstance(self.body, dict) and self.body.get("eta") == self.eta:  # Task protocol 1.
            self.body = self.body | {"eta": None}

    def publish(self, producer: Any) -> None:
        """Publish the task with its retry policy, where no `Pipeline` can."""
        connection = producer.connection

        def attempt() -> bool:
            send = partial(producer.publish, self.body, **(self.options | {"retry": False}))
            if not uses_amqp(connection):
                send()
                return False
            check_broker(producer.channel)
            self.may_have_copy |= self.state == "unconfirmed"
            self.state = "unconfirmed"
            try:
                return publish_confirmed(producer.channel, send)
            except connection.channel_errors as error:
                if not isinstance(error, connection.connection_errors):
                    self.on_rejected()
                raise

        self.on_confirmed(is_duplicate=self.with_retries(producer, attempt)())

    def on_confirmed(self, *, is_duplicate: bool) -> None:
        """Note the broker's ack. A task that may have been dropped for its own copy counts as stored."""
        is_in_doubt = self.may_have_copy and SCHEDULE_HEADER not in self.options["headers"]
        self.state, self.number = "duplicate" if is_duplicate and not is_in_doubt else "stored", ""

    def on_rejected(self) -> None:
        self.state, self.number = "unconfirmed" if self.may_have_copy else "rejected", ""

    def continued_request(self, app: Any) -> Any:
        """Return the running task's request if this is its retry, its callback, its next link or its chord's body."""
        if not any(map(self.call.get, _CONTINUING)):  # Finding the running task takes longer.
            return None
        if not (running := app.current_worker_task) or (request := running.request).is_eager:
            return None
        has_successor = request.chord or request.chain or running.name == "celery.chord_unlock"
        return request if has_successor or any(map(self.call.get, _CONTINUING[:-1])) else None

    def find_ancestor(self, app: Any) -> Any:
        """Return the continued request, unless it is one only because this task has an id of its caller's choice."""
        if not (running := app.current_worker_task) or (request := running.request).is_eager:
            return None
        is_sent_by_celery = is_follow_up() or running.name == "celery.chord_unlock"
        is_same_job = self.call.get("task_id") == request.id
        # A chain drops the keyword `parent_id`, so its first task has only the root.
        continues = any(map(self.call.get, (*_CONTINUING[:-1], "root_id")))
        return request if is_sent_by_celery or is_same_job or continues else None

    def is_link(self) -> bool:
        """Return whether it is a link, a callback or a replacement of its ancestor, but no retry."""
        if (request := self.ancestor) is None or self.call.get("task_id") == request.id:
            return False
        # The end of a chord is a follow-up, and a part may call `add_to_chord`. Dropping either would leave it open.
        is_own = not is_follow_up() and (not request.chord or self.call.get("replaced_task_nesting"))
        return bool(is_own or self.call.get("parent_id") == request.id)

    def ends_ancestor(self) -> bool:
        """Return whether it is a link or a retry, which Celery sends once its ancestor's own code has ended."""
        return self.ancestor is not None and (self.is_link() or self.call.get("task_id") == self.ancestor.id)

    def inherit_age(self, options: dict[str, Any]) -> dict[str, Any]:
        """Return the options with the origin and the time that tell this job from others with its id or stamp."""
        if origin := getattr(self.ancestor, LINEAGE_HEADER, None):
            options = options | {"headers": options["headers"] | {LINEAGE_HEADER: origin}}
        sent_s = (getattr(self.ancestor, "properties", None) or {}).get("timestamp")
        # The revocations of 0.11.0 are compared with this time.
        return {"timestamp": sent_s if isinstance(sent_s, int) else _CLOCK.wall_ms() // 1000} | options

    def outlasts_outage(self, app: Any) -> bool:
        """Return whether the task continues a job, and its application has left the retries of a send on."""
        # The result backend sets an outer send for error callbacks and the bodies of chords.
        continues_job = is_follow_up() or self.continued_request(app) is not None
        return continues_job and bool(self.call.get("retry", app.conf.task_publish_retry))

    def divert(self) -> bool:
        """Send a link that its destination rejects to its parent's queue instead. Return whether that is possible."""
        options = None if self.parent is None else divert(self.options, self.parent)
        self.options = options or self.options
        return options is not None

    def nack_error(self, reason: str) -> Any:
        text = f"the broker has rejected the task {self.name}; its queue may be full"
        return MessageNacked(f"{text} ({reason})" if reason else text)

    def with_retries(self, producer: Any, attempt: Callable[[], Any]) -> Any:
        """Return a function that calls `attempt` as often as `Producer.publish` would, and reconnects in between."""
        if not self.options.get("retry"):
            return attempt
        policy = self.options.get("retry_policy") or {}
        producer.connection.transport_options.update(policy)  # kombu's first attempt to connect reads it there.
        return producer.connection.ensure(producer, attempt, **policy)

    def _has_result(self, app: Any) -> bool:
        """Return whether the task has run. An application may send it again with the same id."""
        read = getattr(app.backend, "_get_task_meta_for", None)  # The public method would flush the batch again.
        return not (read is None or isinstance(app.backend, DisabledBackend)) and read(self.id)["status"] != "PENDING"

    def revoke(self, app: Any) -> None:
        """Store the result of a duplicate, so that nobody waits for it."""
        headers = self.options["headers"]
        # The copies of an occurrence share their id with the task that runs.
        has_own_id = self.is_revocable and SCHEDULE_HEADER not in headers
        if has_own_id and not self.call.get("ignore_result") and not self._has_result(app):
            request = Context(id=self.id, correlation_id=self.id, reply_to=self.options.get("reply_to"))
            reason = f"dropped as a duplicate of the task with the unique key {headers.get(UNIQUE_KEY_HEADER)}"
            app.backend.mark_as_revoked(self.id, reason, request=request)


class FullQueueError(Exception):
    """A full queue has rejected a `Notice`. kombu must not retry that, which would last as long as it is full."""


class Notice(OutgoingTask):
    """A command of remote control or a result. It is for those who listen now, so it needs no route."""

    def nack_error(self, reason: str) -> Any:
        return FullQueueError(reason)
