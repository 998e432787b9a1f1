"""A worker's own calls to the broker. They use a pooled connection, so that no failure touches its running tasks."""

from collections.abc import Callable
from queue import Empty
from typing import Any, Final

from amqp.exceptions import MessageNacked
from kombu.exceptions import KombuError, OperationalError

_TIMEOUT_S: Final = 10.0  # It is long enough for a leader election.


def call_broker(app: Any, operation: Callable[[Any], object], like: Any = None) -> None:
    """Call `operation` with a kombu connection, or raise one of kombu's errors.

    `like` is a connection to use the broker of, in place of the application's.
    """
    try:
        pooled = app.pool.acquire(block=True, timeout=_TIMEOUT_S) if like is None else like.clone()
    except Empty as error:
        raise OperationalError("all connections of broker_pool_limit are in use") from error
    with pooled as connection:
        for is_last in (False, True):  # An idle connection may have ended unnoticed.
            try:
                _attempt(connection, operation)
                break
            except (KombuError, MessageNacked, *connection.connection_errors, *connection.channel_errors) as error:
                connection.collect()  # A late response must not reach its next user.
                if is_last or isinstance(error, TimeoutError) or not isinstance(error, connection.connection_errors):
                    raise OperationalError(repr(error)) from error


def _attempt(connection: Any, operation: Callable[[Any], object]) -> None:
    connection.ensure_connection(max_retries=len(connection.alt), interval_start=0, interval_step=0)
    with connection.connection.transport.having_timeout(_TIMEOUT_S):
        operation(connection)
