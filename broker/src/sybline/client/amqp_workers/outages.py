"""Lets a job's end wait for a result backend or a full queue, so that its outcome depends on neither (ADR-0072)."""

import logging
import re
import time
from collections.abc import Callable
from typing import Final

from sybline.client.amqp_workers.failover import raise_if_stopping

_FIRST_PAUSE_S: Final = 0.05  # A stale connection fails only once.
_PAUSE_S_MAX: Final = 2.0
_LOG_EVERY_S: Final = 30.0
_CAUSES_MAX: Final = 10
# These classes blame the value or the program. They are names, because each backend has its own optional library.
_INCURABLE: Final = re.compile(
    r"(Serialization|Serializer|Encode|Decode|Pickle|Data|Integrity|NotSupported|TransactionManagement|BSON|Celery"
    r"|Backend|Dramatiq|Channel|Inconsistency|IllegalInput)Error"
    r"|ImproperlyConfigured|MessageNacked|SoftTimeLimitExceeded|TooBig"
)
_INCURABLE_TEXT: Final = re.compile(r"too (large|big)|bigger than|exceeded the maximum|WRONGTYPE", re.IGNORECASE)
log = logging.getLogger(__name__)


def is_outage(error: BaseException) -> bool:
    """Return whether a later call may succeed. An unknown error of a library counts, because waiting loses nothing."""
    for _ in range(_CAUSES_MAX):
        if isinstance(error, OSError) or error.__cause__ is None:
            break
        error = error.__cause__
    if _INCURABLE_TEXT.search(str(error.args[:2])):
        return False
    kinds = type(error).__mro__[:-3]  # Every error is an Exception, a BaseException and an object.
    is_bug = not kinds or any(each.__module__ == "builtins" or _INCURABLE.fullmatch(each.__name__) for each in kinds)
    return isinstance(error, OSError) or not is_bug


class JobWait:
    """The growing pauses between the attempts of a job's end."""

    def __init__(self, text: str = "A job cannot end until the broker has room for what follows it") -> None:
        self._text, self._pause_s, self._next_log_s = text, _FIRST_PAUSE_S, 0.0

    def pause(self, error: BaseException) -> None:
        """Sleep after an error, and log that now and then."""
        if time.monotonic() >= self._next_log_s:
            self._next_log_s = time.monotonic() + _LOG_EVERY_S
            log.warning("%s: %r", self._text, error)
        raise_if_stopping.get()()
        time.sleep(self._pause_s)
        self._pause_s = min(2 * self._pause_s, _PAUSE_S_MAX)


def outlast_outage[T](call: Callable[[], T], job: object, may_retry: Callable[[Exception], bool] = is_outage) -> T:
    """Repeat a call to the result backend until it is back, and raise only an error that retrying cannot cure.

    The wait has no deadline. The queue's consumer timeout ends the job's lease, but not this wait.
    """
    wait = JobWait(f"The job {job} waits for its result backend")
    while True:
        try:
            return call()
        except Exception as error:  # Each backend has errors of its own.
            if not may_retry(error):
                raise
            wait.pause(error)
