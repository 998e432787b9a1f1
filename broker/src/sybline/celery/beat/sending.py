"""What a scheduler needs beside Celery's own sending: the cluster's time, and publishes that carry no task."""

import logging
import re
from functools import partial
from typing import Any, Final

from kombu.common import Broadcast

from sybline import limits
from sybline.celery.links import link_of
from sybline.clock import Clock
from sybline.schedule_headers import (
    CLUSTER_TIME_TEXT,
)

TIMEOUT_S: Final = 5.0
PUBLISH_OPTIONS: Final = {"retry": False, "timeout": TIMEOUT_S, "confirm_timeout": TIMEOUT_S}  # The scheduler retries.
_STEP_MS_MIN: Final = 15_000
_CORRECTION_S: Final = 300.0
log = logging.getLogger(__name__)


class ClusterClock:
    """This machine's clock, corrected by the time in the cluster's rejections."""

    def __init__(self, local: Clock) -> None:
        self._local, self.monotonic_s = local, local.monotonic_s
        self._offset_ms, self._corrected_s = 0, 0.0
        self._origin_ms = self.now_ms() - self.monotonic_s() * 1000

    def now_ms(self) -> int:
        # The cluster would not report a small correction that has become wrong, so that one expires.
        if (
            abs(self._offset_ms) < limits.SCHEDULE_LATE_MS_MAX
            and self.monotonic_s() > self._corrected_s + _CORRECTION_S
        ):
            self._offset_ms = 0
        return self._local.wall_ms() + self._offset_ms

    def correct(self, error: Exception) -> bool:
        """Adopt the cluster's time, and return False if the error does not have it."""
        if (found := re.search(rf"{CLUSTER_TIME_TEXT}(\d+)", str(error))) is None:
            return False
        self._offset_ms, self._corrected_s = int(found[1]) - self._local.wall_ms(), self.monotonic_s()
        log.warning("beat: Using the cluster's time, which differs from this clock by %+.1f s", self._offset_ms / 1000)
        return True

    def has_stepped(self) -> bool:
        """Return whether the time has jumped since the last call."""
        before_ms, self._origin_ms = self._origin_ms, self.now_ms() - self.monotonic_s() * 1000
        return abs(self._origin_ms - before_ms) > _STEP_MS_MIN


def announce(app: Any, producer: Any, entry: Any, headers: dict[str, Any]) -> None:
    """Publish only headers, on the route of an entry's task. Celery would report a task that nobody will run."""
    if (link := link_of(producer.connection)) is None:
        return
    task = app.tasks.get(entry.task)
    options = {**(task._get_exec_options() if task else {}), **entry.options}
    route = app.amqp.router.route(options, entry.task, entry.args or (), entry.kwargs, task)
    queue, exchange, key = route.get("queue") or app.amqp.default_queue, route.get("exchange"), route.get("routing_key")
    if not (exchange and key) and (route.get("exchange_type") or queue.exchange.type) == "direct":
        exchange, key = "", queue.name
    elif exchange is None:
        exchange, key = queue.exchange.name, key or queue.routing_key or app.conf.task_default_routing_key
    declare = [] if isinstance(queue, Broadcast) else [queue]
    send = partial(producer.publish, "", key, exchange=exchange, headers=headers, declare=declare, **PUBLISH_OPTIONS)
    link.publish(producer.channel, send, needs_route=False)
