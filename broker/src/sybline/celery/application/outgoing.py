"""A task on its way to the broker, and how a single one is published."""

from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Literal

from amqp.exceptions import MessageNacked
from celery.app.task import Context
from celery.backends.base import DisabledBackend

from sybline.amqp_codec.properties import UNIQUE_KEY_HEADER
from sybline.celery.application.expiry import with_expiry
from sybline.celery.links import link_of
from sybline.jobs.schedule_headers import SCHEDULE_HEADER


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
    has_backend: bool = False  # Whether its application stores results.
    is_debounced: bool = False
    was_unroutable: bool = False
    # A weak reference: in Celery 5.3, a result that is freed late cancels the wait of another one with its id.
    result: Callable[[], Any] | None = None
    send_event: Callable[[Any], object] | None = None  # Publishes `task-sent` with a producer, after the confirm.

    def publish(self, producer: Any) -> None:
        """Publish the task with its retry policy, and wait for its confirm."""
        link = link_of(connection := producer.connection)

        def attempt() -> bool:
            send = partial(producer.publish, self.body, **(self.options_for(producer) | {"retry": False}))
            if link is None:
                send()
                return False
            link.check_broker(producer.channel)
            may_be_stored, self.state = self.state == "unconfirmed", "unconfirmed"
            try:
                return link.publish(producer.channel, send, needs_route=bool(self.options.get("declare")))
            except (MessageNacked, *connection.channel_errors) as error:
                if not (may_be_stored or isinstance(error, connection.connection_errors)):
                    self.state = "rejected"
                if isinstance(error, MessageNacked):  # It has no text.
                    raise self.nack_error() from None
                raise

        self.state = "duplicate" if self.with_retries(producer, attempt)() else "stored"

    def options_for(self, producer: Any) -> dict[str, Any]:
        """Return the options for one attempt. They depend on what the producer's cluster supports."""
        if self.options.get("expiration") is None:
            return self.options
        return with_expiry(self.options, producer, has_backend=self.has_backend, in_chord=bool(self.call.get("chord")))

    def nack_error(self) -> Any:
        return MessageNacked(f"the broker has rejected the task {self.name}; its queue may be full")

    def with_retries(self, producer: Any, attempt: Callable[[], Any]) -> Any:
        """Return a function that calls `attempt` as often as `Producer.publish` would, and reconnects in between."""
        if not self.options.get("retry"):
            return attempt
        policy = self.options.get("retry_policy") or {}
        producer.connection.transport_options.update(policy)  # kombu's first attempt to connect reads it there.
        return producer.connection.ensure(producer, attempt, **policy)

    def _has_result(self, app: Any) -> bool:
        """Return whether the task has run. After a lost connection, it can be reported as its own duplicate."""
        read = getattr(app.backend, "_get_task_meta_for", None)  # The public method would flush the batch again.
        return not (read is None or isinstance(app.backend, DisabledBackend)) and read(self.id)["status"] != "PENDING"

    def revoke(self, app: Any) -> None:
        """Store the result of a duplicate, so that nobody waits for it."""
        headers = self.options["headers"]
        # The copies of an occurrence share their id with the task that runs.
        if not self.call.get("ignore_result") and SCHEDULE_HEADER not in headers and not self._has_result(app):
            request = Context(id=self.id, correlation_id=self.id, reply_to=self.options.get("reply_to"))
            reason = f"dropped as a duplicate of the task with the unique key {headers.get(UNIQUE_KEY_HEADER)}"
            app.backend.mark_as_revoked(self.id, reason, request=request)
