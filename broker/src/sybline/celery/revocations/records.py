"""What a revocation names, how it is stored, and which tasks it covers. No I/O.

A *key* is the JSON of a task's id, or of a stamp's name and value. A record has a time and keys, one on each line.
"""

import math
from collections import OrderedDict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final

from kombu.utils.functional import maybe_list
from kombu.utils.json import dumps

from sybline.util.durations import read_seconds

KEYS_MAX: Final = 250_000  # In a worker's memory. A full stream has fewer of Celery's ids.
# The default and the most of `revocation_reach`. Celery's own setting has no say (ADR-0067).
REUSE_AFTER_S: Final = 10_800
_KEYS_PER_RECORD: Final = 1_000


def read_reach_s(revocation_reach: object) -> float | None:
    """Return for how long an application wants a revocation to cover later tasks, or raise ValueError."""
    return None if revocation_reach is None else read_seconds("revocation_reach", revocation_reach, 0, REUSE_AFTER_S)


def keys_of_command(command: str, arguments: Mapping[str, Any]) -> list[str]:
    """Return the keys that a command of remote control revokes."""
    if command in ("revoke", "terminate"):
        ids = maybe_list(arguments.get("task_id"), scalars=(Mapping, str, bytes)) or ()
        return [dumps(str(each)) for each in ids if not isinstance(each, bytes)]  # In Celery, bytes match no task.
    stamps = arguments.get("headers") if command == "revoke_by_stamped_headers" else None
    if isinstance(stamps, list):  # From the command line.
        stamps = dict(str(each).split("=")[:2] for each in stamps if "=" in str(each))
    return list(_stamp_keys(stamps))


def _stamp_keys(stamps: object) -> Iterator[str]:
    for name, values in stamps.items() if isinstance(stamps, Mapping) else ():
        yield from (dumps([name, each], sort_keys=True, default=str) for each in maybe_list(values) or ())


def encode_records(keys: Sequence[str], at_s: float) -> Iterator[bytes]:
    """Yield the records of a revocation."""
    for first in range(0, len(keys), _KEYS_PER_RECORD):
        yield "\n".join([str(int(at_s)), *keys[first : first + _KEYS_PER_RECORD]]).encode()


def decode_record(record: bytes) -> tuple[list[str], int]:
    """Return the keys and the time of a record, or raise ValueError."""
    at_s, *keys = record.decode().split("\n")
    return keys, int(at_s)


def with_bounded_date(record: bytes, now_s: float, stored_s: float) -> bytes:
    """Return a record whose date is not in the future. It would otherwise cover all tasks that are sent until then."""
    date, separator, keys = record.partition(b"\n")
    with suppress(ValueError):  # `decode_record` reports that.
        if int(date) > now_s:
            return b"%d%s%s" % (min(int(date), stored_s), separator, keys)
    return record


class RevokedKeys(OrderedDict[str, float]):
    """The newest keys, each with the time of its latest revocation."""

    def add(self, keys: Iterable[str], at_s: float) -> None:
        for key in keys:
            self[key] = max(at_s, self.get(key, 0))
            self.move_to_end(key)
        while len(self) > KEYS_MAX:
            self.popitem(last=False)

    def revoked_at_s(self, task_id: str, stamps: object) -> float:
        """Return the time of the latest revocation that names a task, or minus infinity."""
        keys = (dumps(str(task_id)), *_stamp_keys(stamps)) if self else ()
        return max((self[key] for key in keys if key in self), default=-math.inf)
