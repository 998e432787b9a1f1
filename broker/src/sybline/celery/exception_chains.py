"""Brings the exceptions that a task's exception wraps to the worker's main process."""

import sys
from typing import Any

from sybline.util.error_texts import format_chain


def keep_chain(exception: Any = None, einfo: Any = None, **_: Any) -> None:
    """Receive `task_failure`. Celery has replaced an exception that pickle cannot rebuild, and so lost its causes."""
    if einfo is not None and (raised := sys.exception()) is not None and raised is not exception:
        einfo.sybline_chain = format_chain(raised)


def chain_of(exc_info: Any) -> str:
    """Return the formatted traceback of Celery's `ExceptionInfo`."""
    return getattr(exc_info, "sybline_chain", "") or getattr(exc_info, "traceback", "") or ""
