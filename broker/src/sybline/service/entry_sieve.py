"""Rules out whole log entries for a search, by their bytes (ADR-0048).

An entry has the messages of many queues, and a search of all queues scans them one by one. So the verdict on an entry
is kept for a while, and the scans of the other queues skip their messages in it without a read.
"""

import asyncio
import re
from collections.abc import Awaitable, Callable, Iterable
from typing import Final

from sybline import limits
from sybline.errors import DeadlinePassed
from sybline.replication.calls.codec import find_messages_removed_by_compaction
from sybline.service.context import ApiContext
from sybline.state_machine.metadata.sizes import average_size
from sybline.state_machine.queues.scanning import ScannedMessage
from sybline.state_machine.queues.structures.moves import COPY

VERDICTS_MAX: Final = 20_000  # At about 150 bytes each. Messages in further entries are read as without a sieve.
_KEPT_S: Final = 60.0
_ENTRY_BYTES_MAX: Final = 4 * limits.MIB  # Sifting takes a few ms for each MiB.
_BODY_BYTES_MAX: Final = 16 * limits.KIB  # Few larger messages share an entry.
_PER_ENTRY: Final = limits.BATCH_MESSAGES_MAX
_RUN: Final = re.compile(r"[a-z0-9_-]{6,64}")
_CONVERTED: Final = re.compile(r"[0-9e-]+|.*(?:infini|nfinit|finity).*")  # A header may store a number in binary.
_ASCII: Final = bytes(range(128))
# All other characters whose `casefold` has ASCII, such as the sharp s and ligatures.
_FOLDING: Final = (0xDF, 0x130, 0x149, 0x17F, 0x1F0, *range(0x1E96, 0x1E9B), 0x1E9E, 0x212A, *range(0xFB00, 0xFB07))
_FOLDED: Final = {each.encode(): each.casefold().encode() for each in map(chr, _FOLDING)}
_ESCAPED: Final = re.compile(rb"\\u(?:00[2-7]|%b)" % b"|".join(b"%04x" % each for each in _FOLDING))


def choose_needle(texts: Iterable[str]) -> str:
    """Return a part of these texts that is stored literally in a message that shows them, in any case, or ""."""
    runs = [run for each in texts if "\\" not in each for run in _RUN.findall(each.casefold())]
    return max((each for each in runs if not _CONVERTED.fullmatch(each)), key=len, default="")


def may_hold(payload: bytes, needle: str) -> bool:
    """Return False if a log entry lacks a needle, and has no encoding that could hide it."""
    if len(payload) > _ENTRY_BYTES_MAX:
        return True
    folded, others = payload.lower(), payload.translate(None, _ASCII)
    for each in filter(others.__contains__, _FOLDED):  # Decoding all of it would take several times as long.
        folded = folded.replace(each, _FOLDED[each])
    return needle.encode() in folded or b'"base64"' in payload or _ESCAPED.search(folded) is not None


class EntrySieve:
    """The verdicts of one member. They stay true, because they cover only messages that an entry had."""

    def __init__(self, api_context: ApiContext, wait_for_turn: Callable[[], Awaitable[None]]) -> None:
        self._log, self._wait_for_turn = api_context.log, wait_for_turn
        # How many of an entry's first messages lack a needle, by the needle and the index of the entry.
        self._verdicts: dict[tuple[str, int], int] = {}

    async def sift(self, messages: list[ScannedMessage], needle: str, *, within_s: float) -> list[ScannedMessage]:
        """Return those that may have a needle in their content or in the error of their last nack.

        Raises:
            DeadlinePassed: the disk took too long.
        """
        verdicts = self._verdicts
        # The first message of an entry may be its only one. The id of a copy is no position in the log.
        shared = (each for each in messages if each.id % _PER_ENTRY and each.id < COPY)
        indexes = {each.id // _PER_ENTRY for each in shared if average_size(each.size_bytes) <= _BODY_BYTES_MAX}
        unknown = sorted(each for each in indexes if (needle, each) not in verdicts)
        try:
            async with asyncio.timeout(within_s):
                while unknown and len(verdicts) < VERDICTS_MAX:
                    count = await self._log.read_ahead(unknown)
                    for index in unknown[:count]:
                        self._judge(needle, index)
                        await self._wait_for_turn()
                    del unknown[:count]
        except TimeoutError as error:
            raise DeadlinePassed("the message bodies were not read from disk in time") from error
        return [
            each
            for each in messages
            if each.id % _PER_ENTRY >= verdicts.get((needle, each.id // _PER_ENTRY), 0)
            or needle in each.error.casefold()
        ]

    def _judge(self, needle: str, index: int) -> None:
        try:
            payload = self._log.payload(index)
        except KeyError:  # The read of its messages finds out whether it is damaged.
            return
        if not self._verdicts:
            asyncio.get_running_loop().call_later(_KEPT_S, self._verdicts.clear)
        self._verdicts[needle, index] = 0 if may_hold(payload, needle) else _count_first_bodies(payload)


def _count_first_bodies(payload: bytes) -> int:
    """Return the number of messages before the first missing body, whose read must start a repair if it is needed."""
    missing = find_messages_removed_by_compaction(payload, [(0, _PER_ENTRY)])
    return missing[0][0] if missing else _PER_ENTRY
