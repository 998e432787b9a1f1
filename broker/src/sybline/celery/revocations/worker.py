"""The worker's part: it knows the revocations that the broker does not, and passes on those that it hears."""

import json
import logging
import math
import random
import re
from collections.abc import Callable
from time import sleep
from typing import Any, Final

from celery import bootsteps
from celery.worker import state
from celery.worker.consumer import Control
from kombu.utils.functional import maybe_list
from kombu.utils.json import dumps

from sybline.celery.application.workers.background import BackgroundCalls
from sybline.celery.mixins import Extension, extend
from sybline.celery.revocations.records import CANCELLED_ARGUMENT, RevokedKeys, keys_of_command
from sybline.celery.revocations.sending import cancel_keys
from sybline.celery.revocations.stream import RevocationStream
from sybline.client.amqp_workers.results import ResultStore

REMEMBERED_S: Final = 10_800  # For so long, Celery's workers remember a revocation.
_CANCEL_AFTER_S: Final = (0.0, 0.5)  # Each worker draws a time, so that most see the cancellation of the first.
_RETRY_S: Final = 10.0
_RANDOM_ID: Final = re.compile(r"\w{8}-\w{4}-4\w{3}-\w{4}-\w{12}")  # Celery's own, which are never reused.
log = logging.getLogger(__name__)


class RevokedTasks(bootsteps.StartStopStep):  # type: ignore[misc]  # celery is not checked
    """The revocations of one `JobConsumer`. Those of a sender without `setup` stay in `_heard` until stored."""

    requires = (Control,)

    def __init__(self, consumer: Any, **options: Any) -> None:
        super().__init__(consumer, **options)
        self._consumer, consumer.revocations = consumer, self
        self._heard, self._stream = RevokedKeys(), RevocationStream(consumer.app)
        self._calls = BackgroundCalls("sybline revocations")

    def include_if(self, consumer: Any) -> bool:
        return bool(consumer.uses_amqp and consumer.app.conf.worker_enable_remote_control)

    def create(self, consumer: Any) -> None:
        for step in consumer.steps:
            if isinstance(step, Control):
                extend(step.box.node, _Node).on_revocation = self._on_command

    def start(self, consumer: Any) -> None:
        if consumer.app.conf.task_serializer == "auth":  # Records have no signature.
            return
        try:
            self._stream.catch_up(consumer.connection)
        except consumer.connection_errors:
            raise
        except consumer.channel_errors as error:
            log.warning("This worker cannot read %s, so it misses earlier revocations: %s", self._stream.name, error)

    def shutdown(self, consumer: Any) -> None:
        self._calls.close()

    def covers(self, request: Any) -> bool:
        """Return whether a received task is revoked, although the broker has not cancelled it."""
        stamps, stored = request.request_dict.get("stamps"), self._stream.revoked
        if self._heard.revoked_at_s(request.id, stamps) > -math.inf:
            return True
        if (revoked_s := stored.revoked_at_s(request.id, stamps)) == -math.inf:
            return False
        if _RANDOM_ID.fullmatch(str(request.id)) and dumps(request.id) in stored:
            return True
        if isinstance(sent_s := request.message.properties.get("timestamp"), int):
            return bool(sent_s <= revoked_s)
        return bool(self._consumer.app.now().timestamp() <= revoked_s + REMEMBERED_S)  # Its sender lacks `setup`.

    def _on_command(self, keys: list[str]) -> None:
        self._heard.add(keys, self._consumer.app.now().timestamp())
        if len(self._calls) <= 1:  # Otherwise one has not begun yet.
            self._calls.submit(self._cancel_heard)

    def _cancel_heard(self) -> None:
        while self._heard:
            sleep(random.uniform(*_CANCEL_AFTER_S))
            done = list(self._heard.items())
            try:
                cancel_keys(self._consumer.app, self._list_uncancelled([key for key, _ in done]))
            except Exception as error:  # noqa: BLE001 - a login or an upgrade may cure any error
                log.warning(
                    "The revocation of %s is not stored yet, so other workers may miss it: %s", done[0][0], error
                )
                sleep(_RETRY_S)
                done = [each for each in done if each[1] + REMEMBERED_S < self._consumer.app.now().timestamp()]
            for key, at_s in done:
                if self._heard.get(key) == at_s:  # Otherwise it was revoked again meanwhile.
                    self._heard.pop(key, None)

    def _list_uncancelled(self, keys: list[str]) -> list[str]:
        ids = [each for each in map(json.loads, keys) if isinstance(each, str)]
        found = ResultStore(self._consumer.app.amqp.sybline_tunnel, 0).get(ids).values()
        return sorted(set(keys) - {dumps(each.key) for each in found if each.status == "cancelled"})


def forget_revocation(request: Any) -> None:
    """Keep Celery's memory from discarding a new task for the id or the stamp of an earlier one."""
    state.revoked.discard(request.id)
    for name, own in (request.request_dict.get("stamps") or {}).items():
        if revoked := state.revoked_stamps.get(name):
            state.revoked_stamps[name] = [each for each in maybe_list(revoked) if each not in (maybe_list(own) or ())]


class _Node(Extension):
    """Hears every revocation, also one whose `destination` is another worker."""

    on_revocation: Callable[[list[str]], None]

    def handle_message(self, body: Any, *values: Any, **options: Any) -> Any:
        arguments = body.get("arguments") or {}
        if CANCELLED_ARGUMENT not in arguments and (keys := keys_of_command(body.get("method"), arguments)):
            self.on_revocation(keys)
        return super().handle_message(body, *values, **options)  # type: ignore[misc]  # `extend` adds the base
