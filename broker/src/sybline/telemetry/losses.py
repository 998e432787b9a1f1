"""Logs messages that left their queues without an ack, in at most LOSS_LINES_MAX lines every LOSS_LOG_S.

TTLs and overflow policies remove messages routinely, so those losses are summed and logged every ROUTINE_LOG_S.
"""

import asyncio
from collections.abc import Callable, Mapping
from typing import Final

import structlog

from sybline.state_machine.queues.dead_lettering.deaths import DELIVERY_LIMIT, EXPIRED, OVERFLOW
from sybline.state_machine.queues.losses import Loss, Losses
from sybline.state_machine.queues.removal import CANCELLED, CYCLE, LOST, QUEUE_EXPIRED, REPLACED, UNROUTABLE
from sybline.state_machine.queues.uniqueness import DUPLICATE
from sybline.state_machine.vhosts.names import DEFAULT_VHOST

LOSS_LOG_S: Final = 5.0
ROUTINE_LOG_S: Final = 300.0
LOSS_LINES_MAX: Final = 20
_ROUTINE_REASONS: Final = (EXPIRED, OVERFLOW, CYCLE, REPLACED, CANCELLED, DUPLICATE)

log = structlog.get_logger(__name__)


async def log_message_losses(take: Callable[[], Mapping[Loss, int]], vhosts: Callable[[], Mapping[int, str]]) -> None:
    """Log new losses periodically, forever.

    `take` returns the losses since its last call, and `vhosts` returns the virtual host names.

    The first result is discarded, because it comes from replaying the log at startup, and those losses were logged
    before the restart.
    """
    take()
    routine = Losses()
    while True:
        for _ in range(round(ROUTINE_LOG_S / LOSS_LOG_S)):
            await asyncio.sleep(LOSS_LOG_S)
            urgent = {}
            for loss, messages in take().items():
                if loss.reason in _ROUTINE_REASONS:
                    routine.add(loss, messages)
                else:
                    urgent[loss] = messages
            log_loss_counts(urgent, vhosts())
        log_loss_counts(routine.pop_counts(), vhosts())


def log_loss_counts(losses: Mapping[Loss, int], vhosts: Mapping[int, str]) -> None:
    """Log a line for each queue and reason. If there are too many, log the largest losses and a total."""
    ordered = sorted(losses.items(), key=lambda item: item[1], reverse=True)
    for loss, messages in ordered[:LOSS_LINES_MAX]:
        # An administrator asked for most losses, by a purge or a TTL. But a failing consumer needs attention,
        # and so do a missing route and a queue that expires with messages.
        write = log.warning if loss.reason in (DELIVERY_LIMIT, UNROUTABLE, QUEUE_EXPIRED, LOST) else log.info
        fields = {"moved_to": loss.moved_to} if loss.moved_to else {}
        if loss.vhost != DEFAULT_VHOST:
            fields["vhost"] = vhosts.get(loss.vhost, "(deleted)")
        write("messages_left_without_ack", queue=loss.queue, reason=loss.reason, messages=messages, **fields)
    rest = ordered[LOSS_LINES_MAX:]
    if rest:
        write = log.info if all(loss.reason in _ROUTINE_REASONS for loss, _ in rest) else log.warning
        write("more_messages_left_without_ack", queues=len(rest), messages=sum(messages for _, messages in rest))
