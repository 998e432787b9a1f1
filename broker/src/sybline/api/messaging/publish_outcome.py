"""Converts the per-routing-key results of a publish frame into ranges of rejected or skipped messages.

A message is skipped if one of its destination queues did not receive it because that queue was full, or took it for a
duplicate.
"""

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from heapq import merge
from itertools import accumulate
from operator import attrgetter
from typing import Any, Final, NamedTuple, TypeAlias

from sybline import limits
from sybline.api.messaging.publish_frame import RejectedMessages
from sybline.service.error_mapping import rejection_error
from sybline.state_machine.commands import EnqueueRun
from sybline.state_machine.replies import KeyRejected, PartRejected, Reason
from sybline.v1 import streams_pb2 as pb

_first = attrgetter("first")
_REPORT_BYTES_MAX: Final = limits.MESSAGE_BYTES_MAX - limits.MESSAGE_OVERHEAD_BYTES
_Ranges: TypeAlias = Iterable[tuple[int, int]]  # Sorted pairs of a first sequence number and a count.


class SkippedMessages(NamedTuple):
    """A range of published messages that one queue did not receive (F-7, F-19)."""

    first: int  # The sequence number of the first message.
    messages: int
    queue: str
    is_duplicate: bool = False


def find_rejected_and_skipped(
    parts: Iterable[PartRejected], first: int, rows: Sequence[EnqueueRun], invalid: Sequence[RejectedMessages]
) -> tuple[list[RejectedMessages], Iterator[SkippedMessages]]:
    """Return all rejected and all skipped messages of a frame, in order and with adjacent ranges merged.

    `first` is the sequence number of the frame's first message. `invalid` lists the messages that failed validation and
    were never proposed. The skips are lazy, because each row may have one for each of its queues.
    """
    firsts = list(accumulate((row.count for row in rows), initial=first))
    left_out = {each.first for each in invalid}
    rejected, skipped = list(invalid), defaultdict[tuple[str, bool], list[_Ranges]](list)
    for part in parts:
        proposed: dict[int, list[tuple[int, int]]] = defaultdict(list)  # The ranges of each key.
        for at in range(bisect_right(firsts, part.after), min(bisect_right(firsts, part.sequence), len(rows))):
            if firsts[at] not in left_out:
                proposed[rows[at].key_number].append((firsts[at], rows[at].count))
        proposed |= {key: list(_merge_adjacent_ranges(ranges)) for key, ranges in proposed.items()}
        _add_rejected_and_skipped(part.keys, proposed, rejected, skipped)
    skips = merge(*(_list_skips(*of_queue, ranges) for of_queue, ranges in skipped.items()))
    return _merge_adjacent_rejections(sorted(rejected, key=_first)), iter(skips)


def encode_reports(rejected: Iterable[RejectedMessages], skipped: Iterable[SkippedMessages]) -> Iterator[bytes]:
    """Encode rejections and skips as the fields of PublishResponses that every client can receive.

    The rejections come last, and are split only if they alone need that. A client that overlooks a response without a
    new confirm must not take a rejected message for stored.
    """
    held = b""
    for fields in (map(_encode_skip, skipped), map(_encode_rejection, rejected)):
        for chunk in _join_fields(fields):
            if len(held) + len(chunk) > _REPORT_BYTES_MAX:
                yield held
                held = b""
            held += chunk
    yield held


def _join_fields(fields: Iterable[bytes]) -> Iterator[bytes]:
    chunk = bytearray()
    for field in fields:
        if len(chunk) + len(field) > _REPORT_BYTES_MAX:
            yield bytes(chunk)
            chunk.clear()
        chunk += field
    yield bytes(chunk)


def _encode_skip(skip: SkippedMessages) -> bytes:
    response = pb.PublishResponse()
    ranges = response.duplicates if skip.is_duplicate else response.skips
    ranges.add(sequence=skip.first, count=skip.messages, queue=skip.queue)
    return response.SerializeToString()


def _encode_rejection(rejected: RejectedMessages) -> bytes:
    response, why = pb.PublishResponse(), rejected.why
    response.refusals.add(
        sequence=rejected.first,
        count=rejected.messages,
        code=why.code,
        reason=why.reason,
        text=why.text,
        retry_after_ms=round((why.retry_after_s or 0.0) * 1000),
        metadata=why.metadata,
    )
    return response.SerializeToString()


def _add_rejected_and_skipped(
    keys: Sequence[KeyRejected],
    proposed: Mapping[int, list[tuple[int, int]]],
    rejected: list[RejectedMessages],
    skipped: Mapping[tuple[str, bool], list[_Ranges]],
) -> None:
    stored = {}
    for key in keys:
        if key.refused.reason is Reason.DUPLICATE:
            skipped[key.refused.subject, True].append(_select_ranges(proposed[key.key_number], key.refused.values))
        elif key.refused.reason is not Reason.SKIPPED:
            why, stored[key.key_number] = rejection_error(key.refused), key.stored
            ranges = _slice_ranges(proposed[key.key_number], key.stored, limits.BATCH_MESSAGES_MAX)
            rejected += [RejectedMessages(*each, why) for each in ranges]
    for key in keys:
        if key.refused.reason is Reason.SKIPPED:
            stop = stored.get(key.key_number, limits.BATCH_MESSAGES_MAX)
            skipped[key.refused.subject, False].append(_slice_ranges(proposed[key.key_number], key.stored, stop))


def _list_skips(queue: str, is_duplicate: bool, ranges: Iterable[_Ranges]) -> Iterator[SkippedMessages]:
    return (SkippedMessages(*each, queue, is_duplicate) for each in _merge_adjacent_ranges(merge(*ranges)))


def _merge_adjacent_rejections(rejected: Iterable[RejectedMessages]) -> list[RejectedMessages]:
    joined: list[RejectedMessages] = []
    for each in rejected:
        if joined and (last := joined[-1]).first + last.messages == each.first and vars(last.why) == vars(each.why):
            joined[-1] = RejectedMessages(last.first, last.messages + each.messages, last.why)
        else:
            joined.append(each)
    return joined


def _slice_ranges(ranges: Iterable[tuple[int, int]], start: int, stop: int) -> Iterator[tuple[int, int]]:
    """Treat the (first, count) ranges as one concatenated sequence, and yield its slice [start:stop] as ranges."""
    at = 0
    for first, count in ranges:
        begin, end = max(start, at), min(stop, at + count)
        if begin < end:
            yield first + begin - at, end - begin
        at += count


def _select_ranges(ranges: Sequence[tuple[int, int]], bounds: Sequence[Any]) -> Iterator[tuple[int, int]]:
    """Like `_slice_ranges`, for many slices. `bounds` has the start and the stop of each."""
    starts = list(accumulate((count for _, count in ranges), initial=0))
    for start, stop in sorted(zip(bounds[::2], bounds[1::2], strict=True)):
        at = bisect_right(starts, start) - 1
        yield from _slice_ranges(ranges[at : bisect_right(starts, stop)], start - starts[at], stop - starts[at])


def _merge_adjacent_ranges(ranges: _Ranges) -> Iterator[tuple[int, int]]:
    """Merge adjacent (first, count) ranges to shrink the response, which lists them once per full queue."""
    start = end = 0
    for first, count in ranges:
        if first != end:
            if end:
                yield start, end - start
            start = first
        end = first + count
    if end:
        yield start, end - start
