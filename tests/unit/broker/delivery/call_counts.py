"""Counts function calls: a measure of work that does not depend on the speed or the load of the machine."""

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass


@dataclass
class Calls:
    total: int = 0


@contextmanager
def count_calls() -> Iterator[Calls]:
    """Count the calls of Python and C functions in this thread, until the block ends."""
    calls = Calls()

    def count(_frame: object, event: str, _argument: object) -> None:
        calls.total += event in ("call", "c_call")

    sys.setprofile(count)
    try:
        yield calls
    finally:
        sys.setprofile(None)
