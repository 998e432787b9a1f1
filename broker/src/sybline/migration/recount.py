"""Recounts all source queues after a move, because each worker's counts are partial and may be stale."""

import contextlib
import threading
from collections.abc import Collection, Iterable, Iterator
from dataclasses import replace
from itertools import groupby
from typing import Final

import amqp

from sybline.definitions.rabbitmq.management import RunningQueue
from sybline.migration.connection import BrokerConnection, ChannelClosed, Depth
from sybline.migration.queue_move import CONSUMED, QueueReport
from sybline.migration.vhost_move import Broker

_STATISTICS_S: Final = 11.0  # Only RabbitMQ's statistics have the unacked messages. This is two of their intervals.


class Recount:
    """Recounts the queues that a command has selected. An empty selection means all, including new ones."""

    def __init__(self, source: Broker, vhosts: Collection[str], queues: Collection[str]) -> None:
        self._source, self._vhosts, self._queues = source, vhosts, queues
        self._has_stale_figures = False

    def find_held_messages(self, vhosts: Collection[str]) -> list[tuple[str, str]]:
        """Return the virtual host and a text for each delayed exchange that may have messages.

        `vhosts` has those of the selected queues. Call this before `update_reports`, because due messages enter queues.
        """
        selects_all = not (self._vhosts or self._queues)
        return [
            (each.vhost, f"exchange {each.name}: {reason}")
            for each in self._source.api.fetch_delayed_exchanges()
            if (selects_all or each.vhost in vhosts) and (reason := each.explain_held_messages())
        ]

    def update_reports(self, reports: Iterable[QueueReport], stop: threading.Event) -> list[QueueReport]:
        """Update the reports with the source's current counts. Reports that already list a problem are unchanged.

        The source must be found empty twice, because a message can be dead-lettered into a queue already counted.

        Raises:
            ConnectionLost, ChannelClosed, InvalidDefinitions: the source cannot be counted.
        """
        known = {(each.vhost, each.name): each for each in reports}
        for is_settled in (False, True):
            for found in self._count(is_settled=is_settled):
                if not (report := known.get((found.vhost, found.name), replace(found, reasons=[]))).reasons:
                    known[found.vhost, found.name] = replace(report, left=found.left, reasons=found.reasons)
            if (
                is_settled
                or any(each.reasons for each in known.values())
                or stop.wait(_STATISTICS_S * self._has_stale_figures)
            ):
                break
        return [known[key] for key in sorted(known)]

    def _count(self, *, is_settled: bool) -> Iterator[QueueReport]:
        selected = (
            each
            for each in self._source.api.fetch_queues_with_message_counts()
            if (not self._vhosts or each.vhost in self._vhosts) and (not self._queues or each.name in self._queues)
        )
        for vhost, queues in groupby(sorted(selected, key=lambda each: each.vhost), lambda each: each.vhost):
            with contextlib.closing(BrokerConnection(self._source.listener, vhost)) as connection:
                self._has_stale_figures = connection.is_rabbitmq
                for each in queues:
                    yield _count_queue(connection, each, is_current=is_settled or not self._has_stale_figures)


def _count_queue(connection: BrokerConnection, listed: RunningQueue, *, is_current: bool) -> QueueReport:
    unacked, hidden = (listed.messages_unacknowledged, listed.messages_delayed_or_parked) if is_current else (0, 0)
    try:
        depth = (
            connection.queue_depth(listed.name)
            if listed.is_movable
            else Depth(max(0, (listed.messages or 0) - (unacked or 0)), 0)
        )
    except ChannelClosed as error:
        if error.code != amqp.NotFound.code:
            raise
        # RabbitMQ also says so of a queue whose node is down.
        return QueueReport(listed.vhost, listed.name, reasons=[f"it cannot be counted; {error}"])
    findings = (
        (depth.ready, f"{depth.ready:,} arrived after its last turn; run the command again"),
        (unacked, f"{unacked or 0:,} unacked at the source; stop the programs that hold them"),
        (unacked is None, "the source reports no count of its unacked messages; run the command again"),
        (hidden, f"{hidden:,} delayed or parked; they can move once they are ready"),
        (depth.consumers, CONSUMED),
    )
    left = depth.ready + (unacked or 0) + hidden
    return QueueReport(listed.vhost, listed.name, 0, left, [text for found, text in findings if found])
