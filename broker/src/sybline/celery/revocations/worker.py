"""The worker's part: it reads the stored revocations before its first task, and stores those of other senders."""

import logging
import random
import re
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from celery import bootsteps
from celery.worker.consumer import Control
from kombu.utils.json import dumps

from sybline.celery.application.workers.background import BackgroundCalls
from sybline.celery.mixins import Extension, extend
from sybline.celery.revocations.records import RevokedKeys, decode_record, keys_of_command
from sybline.celery.revocations.sending import signs_messages, store_revocation
from sybline.celery.revocations.stream import RevocationStream

_STORE_AFTER_S: Final = (0.1, 1.0)  # Each worker draws a time, so that most see the record of the first.
_SAME_COMMAND_S: Final = 60  # A record of this age stands for the command that a worker hears.
_RETRY_S: Final = 30.0
_ATTEMPTS: Final = 10
_RANDOM_ID: Final = re.compile(r"\w{8}-\w{4}-4\w{3}-\w{4}-\w{12}")  # Celery's own, which are never reused.
_LATER_TEXT: Final = (
    "Discarding the task %s[%s], which was sent %d s after its id or stamp was revoked. A revocation covers later "
    "tasks for %d s; revocation_reach in setup can shorten that time."
)
log = logging.getLogger(__name__)


class RevokedTasks(bootsteps.StartStopStep):  # type: ignore[misc]  # celery is not checked
    """The revocations that one `JobConsumer` knows.

    Records of the stream go into `_stored`. The keys of a revoke command go into `_unstored`, because a sender without
    `setup` writes no record. After a short delay, a background thread writes those that still have none, and the loop
    then moves them to `_stored`. Both tables revoke a task.
    """

    requires = (Control,)  # A stream that is created after this step's start is noticed by its command.

    def __init__(self, consumer: Any, **options: Any) -> None:
        super().__init__(consumer, **options)
        self._consumer, consumer.revocations = consumer, self
        self._stored, self._unstored = RevokedKeys(), RevokedKeys()
        self._stream: RevocationStream | None = None
        self._writes = BackgroundCalls("sybline revocations")
        self._timer: Any = None
        self._failures = self._next_offset = 0
        self._last_record: bytes | None = None

    def include_if(self, consumer: Any) -> bool:
        app = consumer.app
        return bool(consumer.uses_amqp and app.conf.worker_enable_remote_control and not signs_messages(app))

    def create(self, consumer: Any) -> None:
        for step in consumer.steps:
            if isinstance(step, Control):
                node = extend(step.box.node, _Node)
                node.on_revocation, node.on_listen = (
                    self._on_command,
                    partial(consumer.call_soon, self._follow_if_created),
                )

    def start(self, consumer: Any) -> None:
        self._timer = None  # Celery drops its timers with a connection.
        self._stream = RevocationStream(consumer.app, consumer.connection)
        self._follow(self._stream, catch_up=True)
        if self._unstored:
            self._schedule(random.uniform(*_STORE_AFTER_S))

    def stop(self, consumer: Any) -> None:
        stream, timer, self._stream, self._timer = self._stream, self._timer, None, None
        if timer is not None:
            timer.cancel()
        if stream is not None:
            self._next_offset, self._last_record = stream.next_offset, stream.last_record

    def shutdown(self, consumer: Any) -> None:
        self.stop(consumer)
        self._writes.close()
        self._store(self._unstored)

    def covers(self, request: Any) -> bool:
        """Return whether a received task is revoked."""
        if not (self._unstored or self._stored):
            return False
        sent_s, fields = request.message.properties.get("timestamp"), request.request_dict
        revoked_s = max(each.revoked_at_s(request.id, fields.get("stamps")) for each in (self._unstored, self._stored))
        reach_s = self._consumer.app.sybline_options.revocation_reach_s
        if not isinstance(sent_s, int):  # Its sender lacks `setup`. In doubt the task is new, and so it runs.
            if fields.get("eta") and _RANDOM_ID.fullmatch(str(request.id)) and dumps(request.id) in self._stored:
                return True
            return bool(self._consumer.app.now().timestamp() <= revoked_s + reach_s)
        if revoked_s < sent_s <= revoked_s + reach_s:
            log.warning(_LATER_TEXT, request.name, request.id, sent_s - revoked_s, reach_s)
        return bool(sent_s <= revoked_s + reach_s)

    def _follow(self, stream: RevocationStream, *, catch_up: bool) -> None:
        try:
            if catch_up:
                stream.catch_up(self._on_record, self._next_offset, self._last_record)
            else:
                stream.follow(self._on_record)
        except self._consumer.connection_errors:
            raise
        except self._consumer.channel_errors as error:
            log.warning("This worker cannot read %s, so it misses earlier revocations: %s", stream.name, error)

    def _on_record(self, record: bytes) -> None:
        try:
            self._stored.add(*decode_record(record))
        except ValueError:
            log.warning(
                "Skipping a message in the stream of revocations that is not a revocation record: %r", record[:100]
            )

    def _on_command(self, keys: list[str]) -> None:
        self._unstored.add(keys, self._consumer.app.now().timestamp())
        self._schedule(random.uniform(*_STORE_AFTER_S))

    def _schedule(self, delay_s: float) -> None:
        if self._timer is None:  # Only the loop may use its connection, and a timer may have a greenlet of its own.
            self._timer = self._consumer.timer.call_after(
                delay_s, self._consumer.call_soon, (self._store_in_background,)
            )

    def _store_in_background(self) -> None:
        batch = dict(self._unstored)  # The thread gets a copy.

        def write() -> None:
            written = {}
            try:
                written = batch if self._store(batch) else {}
            finally:
                self._consumer.call_soon(self._on_written, written)
                self._consumer.acks.wake_loop()

        self._writes.submit(write)

    def _on_written(self, written: dict[str, float]) -> None:
        for key, at_s in written.items():
            self._stored.add([key], at_s)
            if self._unstored.get(key) == at_s:  # Otherwise it was revoked again meanwhile.
                del self._unstored[key]
        has_failed = bool(self._unstored) and not written
        self._timer, self._failures = None, self._failures + 1 if has_failed else 0
        if self._unstored and self._failures < _ATTEMPTS:
            self._schedule(_RETRY_S if self._failures else random.uniform(*_STORE_AFTER_S))
        self._follow_if_created()

    def _follow_if_created(self) -> None:
        if self._stream is not None and not self._stream.is_followed:
            self._follow(self._stream, catch_up=False)

    def _store(self, batch: dict[str, float]) -> bool:
        """Store the revocations of a sender without `setup`, such as Flower."""
        missing = [key for key, at_s in batch.items() if self._stored.get(key, 0) < at_s - _SAME_COMMAND_S]
        return not missing or store_revocation(self._consumer.app, missing, at_s=max(map(batch.__getitem__, missing)))


class _Node(Extension):
    """Hears every revocation, also one whose `destination` is another worker."""

    on_revocation: Callable[[list[str]], None]
    on_listen: Callable[[], object]  # Until then, the command that goes with a new stream has been missed.

    def listen(self, *values: Any, **options: Any) -> Any:
        listener = super().listen(*values, **options)  # type: ignore[misc]  # `extend` adds the base
        self.on_listen()
        return listener

    def handle_message(self, body: Any, *values: Any, **options: Any) -> Any:
        if keys := keys_of_command(body.get("method"), body.get("arguments") or {}):
            self.on_revocation(keys)
        return super().handle_message(body, *values, **options)  # type: ignore[misc]  # likewise
