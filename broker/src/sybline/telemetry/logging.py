"""Configures logging for Sybline and its libraries: one JSON object per line, with times in UTC.

Fields that are named like secrets or message bodies are redacted. This is only a safety net: code must not log such
values at all.
"""

import logging
from collections.abc import Mapping
from pathlib import Path
from typing import Final, TextIO

import structlog
from structlog.typing import EventDict, Processor, WrappedLogger

WITHHELD: Final = "[withheld]"
_SECRET_WORDS: Final = frozenset(
    {
        *("password", "passwords", "secret", "secrets", "token", "tokens", "pepper", "salt"),
        *("credential", "credentials", "authorization", "cookie"),
        *("body", "bodies", "payload", "data"),
    }
)
_HARMLESS_ENDINGS: Final = ("_file", "_path", "_dir")  # Such a field holds a path, not the file's content.
_FIRST: Final = ("timestamp", "level", "event", "member")  # These fields start every line.
_QUIET_LIBRARIES: Final = ("asyncio", "grpc", "uvicorn")  # only their warnings are logged

_UNREADABLE_HEADER: Final = "Invalid encoding on"  # The start of gRPC's log message.


def configure_logging(*, level: str, member: int | None, stream: TextIO) -> None:
    """Log everything from `level` up to `stream`. Every line includes `member`, unless it is None.

    This replaces any earlier configuration. Warnings of Python and of libraries are logged too.
    """
    shared = _processors(member)
    structlog.configure(
        processors=[*shared, structlog.stdlib.ProcessorFormatter.wrap_for_formatter],
        logger_factory=structlog.stdlib.LoggerFactory(),
        cache_logger_on_first_use=False,
    )
    handler = logging.StreamHandler(stream)
    handler.setFormatter(
        structlog.stdlib.ProcessorFormatter(
            foreign_pre_chain=shared,
            processors=[
                structlog.stdlib.ProcessorFormatter.remove_processors_meta,
                redact_secrets,
                _order_fields,
                structlog.processors.JSONRenderer(default=_format_unserializable),
            ],
        )
    )
    handler.addFilter(_filter_header_leak)
    logging.getLogger().handlers[:] = [handler]
    set_level(level)
    logging.captureWarnings(True)


def set_level(level: str) -> None:
    """Change the log level. Loggers are not cached, so existing ones are affected too."""
    number = logging.getLevelNamesMapping()[level.upper()]
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(number))
    logging.getLogger().setLevel(number)
    for name in _QUIET_LIBRARIES:
        logging.getLogger(name).setLevel(max(number, logging.WARNING))


def _filter_header_leak(record: logging.LogRecord) -> bool:
    """Drop gRPC's log record about a non-UTF-8 header, because it shows the value, which may be a token.

    Any client can cause that line, and its traceback, without a login. The call is rejected as invalid.
    """
    return not (record.name.startswith("grpc") and str(record.msg).startswith(_UNREADABLE_HEADER))


def _processors(member: int | None) -> list[Processor]:
    def add_member(_logger: WrappedLogger, _method: str, event: EventDict) -> EventDict:
        if member is not None:
            event.setdefault("member", member)
        return event

    return [
        structlog.stdlib.add_logger_name,
        structlog.stdlib.add_log_level,
        structlog.processors.TimeStamper(fmt="iso", utc=True),
        add_member,
        structlog.processors.format_exc_info,
    ]


def redact_secrets(_logger: WrappedLogger, _method: str, event: EventDict) -> EventDict:
    """Replace the values of fields that are named like secrets or message bodies."""
    return {name: _redact_value(name, value) for name, value in event.items()}


def _order_fields(_logger: WrappedLogger, _method: str, event: EventDict) -> EventDict:
    return {**{name: event[name] for name in _FIRST if name in event}, **event}


def _redact_value(name: str, value: object) -> object:
    if isinstance(value, Mapping):
        return {str(key): _redact_value(str(key), inner) for key, inner in value.items()}
    if isinstance(value, bool | int | float | None) or not _is_secret(name):
        return value
    return WITHHELD


def _is_secret(name: str) -> bool:
    lowered = name.lower().replace("-", "_")
    if lowered.endswith(_HARMLESS_ENDINGS):
        return False
    return not _SECRET_WORDS.isdisjoint(lowered.split("_"))


def _format_unserializable(value: object) -> str:
    """Format a value that JSON cannot encode. Except for paths and errors, the content is omitted: it may be secret."""
    match value:
        case Path() | BaseException():
            return str(value)
        case bytes() | bytearray() | memoryview():
            return f"<{len(value)} bytes>"
    return f"<{type(value).__name__}>"
