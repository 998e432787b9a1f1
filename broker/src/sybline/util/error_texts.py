"""The error text of a nack or reject: an exception, and the application's last frames, innermost first.

KeyError: 'id'
  at shop/tasks.py:12 in read_address
  at shop/tasks.py:31 in send_invoice

A wrapped exception comes first among the frames. Filters ignore that line.

SyncError: the sync has failed
  at shop/tasks.py:12 in read_address (cause: KeyError: 'id')
"""

import re
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from traceback import format_exception, format_exception_only, walk_tb
from types import TracebackType
from typing import Final, NamedTuple

from sybline import limits
from sybline.util.text import cut_to_bytes

_FRAMES_MAX: Final = 4
_FRAMES_BYTES_MAX: Final = limits.NACK_ERROR_BYTES_MAX // 2
_NAME_BYTES_MAX: Final = 100  # Of a file or a function, so that the innermost frame always fits.
_AT: Final = "\n  at "
_FRAME: Final = re.compile(r".+:\d+ in .+")
_CAUSE: Final = " (cause: "
_CAUSE_BYTES_MAX: Final = 80
_LINKS_MAX: Final = 16
# These read a traceback as Python formats it, which is all that is left of a chain in another process.
_LINK: Final = re.compile(
    r"\n\n(The above exception was the direct cause|During handling of the above exception).*\n\n"
)
_CALL: Final = re.compile(r'^  File "([^"\n]+)", line (\d{1,9}), in (.+)(\n    raise\b)?', re.MULTILINE)
_EXCEPTION: Final = re.compile(r"^(?!Traceback \()[\w<].*", re.MULTILINE)
_INSTALLED: Final = re.compile(r"/(?:site|dist)-packages/([^/]+)")
_STANDARD_LIBRARY: Final = re.compile(r"/lib(?:64)?/(?:python|pypy)3[^/]*/|/Lib/|^<")
_OWN_FOLDER: Final = f"{Path(__file__).parents[1].as_posix()}/"
# These packages call jobs, or wrap them.
_RUNNERS: Final = frozenset(
    (
        *("sybline", "celery", "billiard", "kombu", "dramatiq", "gevent", "eventlet", "asgiref", "django"),
        *("taskiq", "taskiq_dependencies", "sentry_sdk", "opentelemetry", "ddtrace", "newrelic", "wrapt", "tenacity"),
    )
)


class Frame(NamedTuple):
    """One call in a traceback."""

    path: str
    line: int
    function: str


def describe_error(error: BaseException | str | None, traceback: TracebackType | None = None, chain: str = "") -> str:
    """Return the text for an error. It has neither source code nor local variables.

    `traceback` is for an exception that has lost its own on the way from another process, and may be billiard's copy.
    `chain` is its formatted traceback, with the exceptions that it wraps.
    """
    if isinstance(error, str | None):
        return _cut(error or "", limits.NACK_ERROR_BYTES_MAX)
    if not isinstance(error, BaseException):
        raise TypeError(f"error must be an exception or a string, not {type(error).__name__}")
    members = list(_list_exceptions(error))
    text = "\n".join(dict.fromkeys("".join(format_exception_only(each)).strip() for each in members))
    calls = walk_tb(members[0].__traceback__ or error.__traceback__ or traceback)
    frames = (Frame(each.f_code.co_filename, line or 0, each.f_code.co_name) for each, line in calls)
    return add_frames(text, frames, chain or format_chain(members[0]))


def format_chain(error: BaseException) -> str:
    """Return the formatted traceback of an exception that may wrap another, and otherwise ""."""
    return "" if error.__cause__ is None and error.__context__ is None else "".join(format_exception(error))


def add_frames(exception: str, frames: Iterable[Frame], chain: str = "") -> str:
    """Return an error text with the application's last frames. `frames` is a whole traceback, outermost first."""
    known, cause = _normalize(frames), ""
    for wrapped, calls in _list_wrapped(chain):
        # What a library has wrapped inside itself says less than the exception that it has chosen.
        if set(calls) & set(_select_application(known + calls)):
            known, cause = known + calls, wrapped
    lines = ""
    for path, line, function in list(dict.fromkeys(reversed(_select_application(known))))[:_FRAMES_MAX]:
        file = "/".join(path.split("/")[-2:])  # The folders above differ between machines and deployments.
        more = f"{lines}{_AT}{_cut(file, _NAME_BYTES_MAX)}:{line} in {_cut(function, _NAME_BYTES_MAX)}"
        if len(more.encode()) > _FRAMES_BYTES_MAX:
            break
        room = min(_CAUSE_BYTES_MAX, _FRAMES_BYTES_MAX - len(f"{more}{_CAUSE})".encode()))
        lines = f"{more}{_CAUSE}{_cut(cause, room)})" if cause and not lines else more
    return _cut(exception, limits.NACK_ERROR_BYTES_MAX - len(lines.encode())) + lines


def split_error(text: str) -> tuple[str, list[str]]:
    """Return the exception of an error text, and its frames, such as "shop/tasks.py:12 in read_address"."""
    parts = text.split(_AT)
    first = len(parts)
    while first > 1 and _FRAME.fullmatch(parts[first - 1]):
        first -= 1
    return _AT.join(parts[:first]), parts[first:]


def split_frame(frame: str) -> tuple[str, str]:
    """Return a frame's place, and the wrapped exception that was raised there, or ""."""
    place, _, cause = frame.partition(_CAUSE)
    return place, cause.removesuffix(")")


def _normalize(frames: Iterable[Frame]) -> list[Frame]:
    return [each._replace(path=each.path.replace("\\", "/")) for each in frames if each.line > 0]


def _list_wrapped(chain: str) -> Iterator[tuple[str, list[Frame]]]:
    """Yield the exceptions that the last one of a formatted traceback wraps, with their frames, outermost first."""
    *parts, last = _LINK.split(chain)[-2 * _LINKS_MAX - 1 :]
    outer = _CALL.findall(last) if parts else []
    while parts:
        link, text = parts.pop(), parts.pop()
        calls, exception = _CALL.findall(text), _EXCEPTION.search(text)
        if not (outer and calls and exception):
            return
        # Without `from`, only a `raise` in the handler wraps an exception. Any other error there is a bug of its own.
        (path, _, function, is_raise), (handler_path, _, handler, _) = outer[-1], calls[0]
        if link.startswith("During") and not (is_raise and (path, function) == (handler_path, handler)):
            return
        yield exception[0], _normalize(Frame(path, int(line), function) for path, line, function, _ in calls)
        outer = calls


def _select_application(frames: Sequence[Frame]) -> list[Frame]:
    """Return the frames that are not installed, or else those of the first package that a runner has called.

    That package is the application, if it was installed like a library.
    """
    by_package: dict[str, list[Frame]] = {}
    for each in frames:
        if (package := _find_package(each.path)) is not None:
            by_package.setdefault(package, []).append(each)
    return by_package.get("") or next(iter(by_package.values()), [])


def _find_package(path: str) -> str | None:
    """Return the installed package that has a file, "" if there is none, and None for Python's or a runner's file."""
    if found := _INSTALLED.search(path):
        return None if found[1] in _RUNNERS else found[1]
    return None if path.startswith(_OWN_FOLDER) or _STANDARD_LIBRARY.search(path) else ""


def _cut(text: str, bytes_max: int) -> str:
    return cut_to_bytes(text.encode(errors="backslashreplace").decode(), bytes_max)


def _list_exceptions(error: BaseException) -> Iterator[BaseException]:
    """Yield an exception, or a group's members: a TaskGroup's own text names no cause."""
    if isinstance(error, BaseExceptionGroup):
        for each in error.exceptions:
            yield from _list_exceptions(each)
    else:
        yield error
