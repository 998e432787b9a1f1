"""Shows a job as the call that it stands for, such as `send_invoice(300)`."""

import re
from typing import Any, Final

import msgspec

from sybline import limits
from sybline.jobs.content import JobContent
from sybline.util.text import cut_to_bytes

_CALL_BYTES_MAX: Final = 300
_PARSED_BYTES_MAX: Final = 16 * limits.KIB  # A peek shows up to 1,000 messages.
_STRING: Final = r"""'(?:[^'\\]|\\.)*'?|"(?:[^"\\]|\\.)*"?"""  # Celery may have cut off the end.
_TOKEN: Final = re.compile(rf"'(\w+)': |{_STRING}|.", re.DOTALL)


class _Arguments(msgspec.Struct):
    """The body of dramatiq and of taskiq."""

    args: list[Any]
    kwargs: dict[str, Any]


_decoder: Final = msgspec.json.Decoder(_Arguments | tuple[list[Any], dict[str, Any], Any])  # The latter is Celery's.


def describe_call(content: JobContent) -> str:
    """Return the call, or "" if the message is no job or its arguments cannot be read.

    Celery's `argsrepr` and `kwargsrepr` take precedence over the body, because programs hide secrets with them.
    """
    if not (name := re.split(r"[.:]", content.job())[-1]):
        return ""
    args, kwargs = map(content.header, content.framework().arguments)
    if args is None and kwargs is None:
        parts = _read_body(content.body)
    else:
        parts = [_strip_brackets(args, "()", "[]").removesuffix(","), _as_keywords(kwargs)]
    return "" if parts is None else cut_to_bytes(f"{name}({', '.join(filter(None, parts))})", _CALL_BYTES_MAX)


def _read_body(body: bytes | memoryview) -> list[str] | None:
    if len(body) > _PARSED_BYTES_MAX:
        return None
    try:
        found = _decoder.decode(body)
        args, kwargs = (found.args, found.kwargs) if isinstance(found, _Arguments) else found[:2]
        return [*map(repr, args), *(f"{key}={value!r}" for key, value in kwargs.items())]
    except msgspec.DecodeError, ValueError, RecursionError:  # A body may be anything.
        return None


def _strip_brackets(text: str | None, *pairs: str) -> str:
    if not text or text == "null":
        return ""
    return text[1:-1] if text[0] + text[-1] in pairs else text


def _as_keywords(text: str | None) -> str:
    """Turn `{'to': 'ann'}` into `to='ann'`. It is not evaluated, since it may hold any repr."""
    depth, parts = 0, []
    for token in _TOKEN.finditer(_strip_brackets(text, "{}")[: 2 * _CALL_BYTES_MAX]):
        depth += (token[0] in "([{") - (token[0] in ")]}")
        parts.append(f"{token[1]}=" if token[1] and not depth else token[0])
    return "".join(parts)
