"""Shortens the traceback that a framework has stored in a job to its exceptions and frames."""

import re
from typing import Final

from sybline import limits
from sybline.util.error_texts import Frame, add_frames
from sybline.util.text import cut_to_bytes

_TRACEBACK: Final = "Traceback (most recent call last):"
_GROUP_TRACEBACK: Final = f"+ Exception Group {_TRACEBACK}"
_GROUP_MEMBER: Final = re.compile(r"^ +\+[-+]+ (?:\d+|\.\.\.) -+$", re.MULTILINE)  # The line above each.
_GROUP_LINE: Final = re.compile(r"^ +\| (.*)", re.MULTILINE)
_FRAME: Final = re.compile(r'^  File "([^"\n]+)", line (\d{1,9}), in (.+)$', re.MULTILINE)
_GROUP_SUMMARY: Final = re.compile(r"\(\d+ sub-exceptions?\)$", re.MULTILINE)


def read_error(text: str) -> str:
    """Return the error text for a traceback, or for any other text."""
    if _TRACEBACK not in text:
        return cut_to_bytes(text, limits.NACK_ERROR_BYTES_MAX)
    tracebacks = _list_tracebacks(text)
    frames = _FRAME.findall(tracebacks[0].rpartition(_TRACEBACK)[2])
    exceptions = "\n".join(dict.fromkeys(map(_last_exception, tracebacks)))
    return add_frames(exceptions, (Frame(path, int(line), function) for path, line, function in frames), tracebacks[0])


def _list_tracebacks(text: str) -> list[str]:
    """Return a traceback, or those of the members of its exception group."""
    _, is_group, group = text.rpartition(_GROUP_TRACEBACK)
    if not is_group or f"\n{_TRACEBACK}" in group:
        return [text]
    parts = ["\n".join(_GROUP_LINE.findall(each)) for each in _GROUP_MEMBER.split(group)]
    return [each for each in parts if not _GROUP_SUMMARY.search(_last_exception(each))] or parts[:1]


def _last_exception(traceback: str) -> str:
    """Return what follows the indented frames of Python's last traceback: the exception's type and message."""
    lines = traceback.rpartition(_TRACEBACK)[2].splitlines()
    first = next((at for at, line in enumerate(lines) if line[:1].strip()), 0)
    return "\n".join(lines[first:]).strip()
