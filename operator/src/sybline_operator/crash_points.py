"""Named points at which a test kills the operator without any cleanup.

SYBLINE_OPERATOR_CRASH_AT=NAME exits when the point is first reached, and NAME:N at the N-th time. Without the variable,
`reach_crash_point` does nothing.
"""

import os
import sys
from collections import Counter
from threading import Lock
from typing import Final

VARIABLE: Final = "SYBLINE_OPERATOR_CRASH_AT"
EXIT_STATUS: Final = 86  # The operator uses this status for nothing else.

_reached: Counter[str] = Counter()
_lock = Lock()


def reach_crash_point(name: str) -> None:
    """Exit the process if SYBLINE_OPERATOR_CRASH_AT selects this crash point."""
    wanted, _, times = os.environ.get(VARIABLE, "").partition(":")
    if wanted != name:
        return
    with _lock:  # several clusters are reconciled at the same time, in threads
        _reached[name] += 1
        if _reached[name] < int(times or 1):
            return
        sys.stderr.write(f"crash point {name}\n")
        sys.stderr.flush()
        os._exit(EXIT_STATUS)
