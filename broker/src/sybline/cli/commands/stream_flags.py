"""The flags that specify a position in a stream."""

import argparse
from typing import Any


def position_flag_kwargs(meaning: str) -> dict[str, Any]:
    """Return the arguments of `add_argument` for a stream position flag."""
    forms = "first, last, next, an offset, an age such as 1h, or a time such as 2030-01-31T08:00:00Z"
    return {"type": _check_position, "metavar": "PLACE", "help": f"{meaning}: {forms}"}


def _check_position(text: str) -> str:
    from sybline.state_machine.declared.stream_starts import parse_start  # Most commands start without it.

    try:
        parse_start(text)
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from error
    return text
