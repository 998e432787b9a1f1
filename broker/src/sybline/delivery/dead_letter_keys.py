"""Recovers the routing keys of dead letters that were enqueued before their queue had a dead-letter exchange (D-8).

Routing a dead letter needs its original routing key and, for some exchanges, its headers (R-11). The replicated state
has no routing key for these messages, and never has headers, so the leader reads both from each message's log entry.
A stream with a retention by bytes needs the size of the headers too.
"""

import asyncio
from collections.abc import Callable
from itertools import groupby
from typing import Final

import structlog

from sybline import limits
from sybline.errors import SyblineError
from sybline.replication.calls.codec import decode_command
from sybline.replication.interface import ReplicatedLog
from sybline.state_machine.batches import entry_as_single_publish
from sybline.state_machine.commands import EnqueueFrame, RouteDeadLetters
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.metadata.headers import NO_HEADERS, HeaderRows
from sybline.state_machine.metadata.routing import RoutingMetadataIndex

log = structlog.get_logger(__name__)

KEYS_PER_COMMAND_MAX: Final = 500
_HEADER_BYTES_MAX: Final = 256 * limits.KIB  # A command ends with the message that exceeds this.
_IDLE_S: Final = 0.25
_BUSY_S: Final = 0.02  # A tick has to move the last ones first.


async def supply_routing_keys(replicated: ReplicatedLog, machine: Callable[[], StateMachine]) -> None:
    """Run forever. While this member is the leader, propose the routing keys that pending dead letters need."""
    wait_s = _IDLE_S
    while True:
        await asyncio.sleep(wait_s)
        wait_s = min(2 * wait_s, _IDLE_S)
        if not machine().has_dead_letters_awaiting_routing_keys() or replicated.status().role != "leader":
            continue
        queue, wanted = machine().dead_letters_awaiting_routing_keys(KEYS_PER_COMMAND_MAX)
        if not (keys := await _read_keys(replicated, wanted)) and wanted:
            continue
        command = RouteDeadLetters(queue, keys)
        try:
            await replicated.propose(command, deadline_s=limits.CALL_DEADLINE_S_DEFAULT)
            wait_s = _BUSY_S
        except SyblineError as error:  # The messages stay parked, so this member or the next leader tries again.
            log.info("dead_letter_keys_not_stored", why=str(error))


async def _read_keys(replicated: ReplicatedLog, wanted: list[tuple[int, int]]) -> tuple[tuple[int, str, bytes], ...]:
    """Read (sort key, routing key, headers) from the log for each pending dead letter, skipping unreadable entries."""
    found: list[tuple[int, str, bytes]] = []
    header_bytes = 0
    for index, of_entry in groupby(wanted, lambda each: each[1] // limits.BATCH_MESSAGES_MAX):
        await replicated.read_ahead([index])
        try:
            messages = entry_as_single_publish(decode_command(replicated.payload(index)))
        except KeyError:  # They were purged meanwhile, or they stay parked until the entry is repaired.
            continue
        assert messages is not None, "a position names an entry with messages"
        routing_index = RoutingMetadataIndex(messages)
        header_rows = HeaderRows(messages.headers if isinstance(messages, EnqueueFrame) else NO_HEADERS)
        for key, position in of_entry:
            number = position % limits.BATCH_MESSAGES_MAX
            if (routing := routing_index.routing_metadata_of(number, size_bytes=1)) is not None:
                _, headers = next(header_rows.header_runs(number, 1))
                found.append((key, routing.routing_key, headers))
                if (header_bytes := header_bytes + len(headers)) > _HEADER_BYTES_MAX:
                    return tuple(found)
        await asyncio.sleep(0)  # Decoding an entry may take milliseconds.
    return tuple(found)
