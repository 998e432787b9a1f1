"""What a revocation names. No I/O.

A *key* is the JSON of a task's id, or of a stamp's name and value. The records of 0.11.0 have such keys.
"""

import math
from collections import OrderedDict
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final

from kombu.utils.functional import maybe_list
from kombu.utils.json import dumps

KEYS_MAX: Final = 250_000  # In a worker's memory. A full stream has fewer of Celery's ids.
CANCELLED_ARGUMENT: Final = "sybline_cancelled"  # Of a command whose sender has cancelled its tasks in the broker.


def keys_of_command(command: str, arguments: Mapping[str, Any]) -> list[str]:
    """Return the keys that a command of remote control revokes."""
    if command in ("revoke", "terminate"):
        # In Celery, bytes match no task.
        ids = maybe_list(arguments.get("task_id"), scalars=(Mapping, str, bytes)) or ()
        return [dumps(str(each)) for each in ids if each not in ("", None) and not isinstance(each, bytes)]
    stamps = arguments.get("headers") if command == "revoke_by_stamped_headers" else None
    if isinstance(stamps, list):  # From the command line.
        stamps = dict(str(each).split("=")[:2] for each in stamps if "=" in str(each))
    return list(_stamp_keys(stamps))


def _stamp_keys(stamps: object) -> Iterator[str]:
    for name, values in stamps.items() if isinstance(stamps, Mapping) else ():
        yield from (dumps([name, each], sort_keys=True, default=str) for each in maybe_list(values) or ())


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
        return max((self.get(key, -math.inf) for key in keys), default=-math.inf)
