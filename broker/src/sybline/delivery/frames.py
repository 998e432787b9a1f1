"""Joins the rows of a publish into the runs of a log entry. A row is messages with the same key and size."""

from array import array
from collections.abc import Sequence
from itertools import chain, groupby, repeat
from operator import attrgetter
from typing import Final

from sybline.state_machine.commands import NO_MARKS, EnqueueRun, Marks
from sybline.state_machine.sizes import OWN_SIZES
from sybline.util.binary import NUMBERS, column_bytes

ROW_MESSAGES: Final = 8  # Below this many messages per row, per-message sizes are more compact.
_key_number = attrgetter("key_number")
_size_bytes = attrgetter("size_bytes")


def join_marked_rows(
    rows: Sequence[EnqueueRun], marks: Sequence[Marks]
) -> tuple[list[EnqueueRun], bytes, tuple[Marks, ...]]:
    """Like `join_rows`, and return the marks of each run, or none if the frame does not need state version 3.

    Empty bodies get runs of their own, because in a run with own sizes, readers take the size 0 for a removed message.
    """
    runs: list[EnqueueRun] = []
    run_marks: list[Marks] = []
    own_sizes: list[bytes] = []
    is_marked = False
    for (shared, is_empty), group in groupby(
        zip(rows, marks, strict=True), lambda row: (row[1], not row[0].size_bytes)
    ):
        joined, sizes = join_rows([row for row, _ in group])
        runs += joined
        run_marks += [shared] * len(joined)
        own_sizes.append(sizes)
        is_marked = is_marked or is_empty or shared != NO_MARKS
    return runs, b"".join(own_sizes), tuple(run_marks) if is_marked else ()


def join_rows(rows: Sequence[EnqueueRun]) -> tuple[list[EnqueueRun], bytes]:
    """Merge rows into as few runs as possible. Also return the per-message sizes of runs with mixed sizes."""
    if len(rows) == 1:
        return [rows[0]], b""
    runs: list[EnqueueRun] = []
    own_sizes = array(NUMBERS)
    for number, group in groupby(rows, _key_number):
        of_key = list(group)
        messages = sum([row.count for row in of_key])
        if len(of_key) == 1 or messages >= ROW_MESSAGES * len(of_key):
            for size, same in groupby(of_key, _size_bytes):
                runs.append(EnqueueRun(number, sum(row.count for row in same), size))
            continue
        sizes = [row.size_bytes for row in of_key]
        if messages > len(of_key):
            sizes = list(chain.from_iterable(repeat(row.size_bytes, row.count) for row in of_key))
        if min(sizes) == max(sizes):
            runs.append(EnqueueRun(number, messages, sizes[0]))
        else:
            own_sizes.extend(sizes)
            runs.append(EnqueueRun(number, messages, OWN_SIZES | sum(sizes) // messages))
    return runs, column_bytes(own_sizes)
