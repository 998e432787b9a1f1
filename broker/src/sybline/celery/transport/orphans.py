"""Polls for orphans over `sybline://`, in a thread, because a call may take as long as an outage (ADR-0070)."""

import logging
import threading
from collections.abc import Callable
from functools import partial
from typing import Any

from sybline.celery.envelope import read_message
from sybline.celery.transport.fetching import call
from sybline.jobs.orphans import CAUSE_HEADER
from sybline.v1 import queues_pb2

log = logging.getLogger(__name__)


class OrphanPoller:
    """The polls of one kombu consumer."""

    def __init__(self, consumer: Any, on_orphan: Callable[..., object], is_supported: Callable[[], bool]) -> None:
        self._consumer, self._on_orphan, self._is_supported = consumer, on_orphan, is_supported
        self._transport = consumer.channel.connection
        self._polling: threading.Thread | None = None

    def poll(self) -> None:
        """Ask each queue, unless the previous poll is still waiting."""
        if self._polling is None or not self._polling.is_alive():
            queues = self._consumer.queues
            self._polling = self._start([each.name for each in queues if not (each.auto_delete or each.exclusive)])

    def _start(self, queues: list[str], done_id: int = 0, *, is_stored: bool = True) -> threading.Thread:
        ended = {"done_id" if is_stored else "released_id": done_id}
        thread = threading.Thread(target=self._claim, args=(queues, ended), name="sybline orphans", daemon=True)
        thread.start()
        return thread

    def _claim(self, queues: list[str], ended: dict[str, int]) -> None:
        channel, transport = self._consumer.channel, self._transport
        try:
            for name in queues if channel.connection and self._is_supported() else ():
                with transport.shared.use_client() as broker:
                    request = queues_pb2.ClaimOrphanRequest(name=name, **ended)
                    orphan = call(broker, "Queues.ClaimOrphan", request)
                if orphan.id:
                    message = read_message(channel, orphan.body, tag="", redelivered=True)
                    if orphan.HasField("unstored"):
                        message.headers[CAUSE_HEADER] = orphan.unstored
                    self._on_orphan(message, partial(self._start, [name], orphan.id))
        except transport.connection_errors as error:  # The worker's consumers report an outage.
            log.debug("The poll for the tasks of dead workers has failed: %s", error)
        except transport.channel_errors as error:
            log.warning("The poll for the tasks of dead workers has failed: %s", error)
