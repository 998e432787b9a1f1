"""Shares one Sybline client among all kombu connections from a process to a cluster.

kombu opens connections for each thread that sends a task. Sharing avoids a slow login per connection, and lets the
client batch the publishes of all threads. In a forked process, the client reconnects automatically.
"""

import socket
import threading
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from time import monotonic
from typing import Final

from sybline.addresses import host_and_port
from sybline.celery.transport.inbox import Inbox
from sybline.celery.transport.sends import supervised
from sybline.client import forks
from sybline.client.access import Access
from sybline.client.blocking import BlockingBroker
from sybline.client.broker import Broker
from sybline.client.errors import AuthenticationError, BrokerError, UnavailableError
from sybline.client.http2 import Http2Channel
from sybline.client.job_failover import Send, SendTimeoutError, current_send, shortest

# For so long after a call has timed out, further ones first send a short ping, and fail if that does. Celery's default
# retries end within this time, so they do not multiply the timeout. A longer retry policy gets further full attempts.
FAIL_FAST_S: Final = 5.0
_PING_S_MAX: Final = 0.5

_Key = tuple[Access, float]


@dataclass
class _SharedClientEntry:
    broker: BlockingBroker
    inboxes: set[Inbox] = field(default_factory=set)  # one for each connection


_lock = threading.Lock()  # never held during I/O
_shared: dict[_Key, _SharedClientEntry] = {}
_timeouts: dict[_Key, float] = {}  # when the last call timed out
_last_members: dict[_Key, int] = {}  # Where each closed client ended, so that the next one skips a silent member.
_accepted: set[tuple[Sequence[str], Path | None]] = set()  # The members and the renewed file of each login that worked.


@forks.on_fork
def _replace_lock_after_fork() -> None:
    """Replace the lock after a fork, because another thread of the parent may have held it."""
    global _lock
    _lock = threading.Lock()


class SharedBroker:
    """A kombu connection's handle on the shared client."""

    def __init__(self, access: Access, *, timeout_s: float, connect_timeout_s: float | None) -> None:
        """Log in, unless another connection has done so.

        Args:
            access: The members and the credentials.
            timeout_s: The timeout of each call.
            connect_timeout_s: Seconds in which some member must accept a TCP connection.

        Raises:
            AuthenticationError: wrong user or password.
            ConnectionError: no member accepts connections.
            UnavailableError: the login timed out.
        """
        self._key = access, timeout_s
        self._login = access.addresses, access.rotated_credential_file
        self._ping_s = min(_PING_S_MAX, timeout_s / 10)
        forks.detect_fork()
        self.inbox = Inbox()
        with _lock:
            if self._key not in _shared:
                broker = Broker(access, timeout=timeout_s, open_channel=Http2Channel)
                members = broker._connection.members
                members.current = _last_members.get(self._key, members.current)
                _shared[self._key] = _SharedClientEntry(broker.blocking())
            self._shared = _shared[self._key]
            self._shared.inboxes.add(self.inbox)
        self.client = self._shared.broker
        with ExitStack() as undo:
            undo.callback(self.close)
            if self._timed_out_recently() or not self.client.is_connected:
                first, send = self._member, current_send.get() or Send()
                limit_s = shortest(connect_timeout_s, send.remaining_s())
                _check_reachable([*access.addresses[first:], *access.addresses[:first]], limit_s)
                with self.use_client() as client:
                    client.ping()
            undo.pop_all()
        if access.rotated_credential_file is not None:
            _accepted.add(self._login)

    @property
    def _member(self) -> int:
        return self.client._async_broker._connection.members.current

    @contextmanager
    def use_client(self) -> Iterator[BlockingBroker]:
        """Yield the shared client. After a recent timeout, ping first in order to fail fast.

        Raises:
            UnavailableError: a call timed out, or the token or certificate file is no longer accepted.
        """
        with self._treat_late_credential_renewal_as_outage(), supervised(self.client):
            if self._timed_out_recently():
                self.client.ping(timeout=self._ping_s)
                _timeouts.pop(self._key, None)
            try:
                yield self.client
            except UnavailableError, SendTimeoutError:
                _timeouts[self._key] = monotonic()
                raise

    @contextmanager
    def _treat_late_credential_renewal_as_outage(self) -> Iterator[None]:
        """Convert AuthenticationError to UnavailableError if the same token or certificate file was accepted before.

        The credential has probably expired and is about to be rotated. A Celery worker exits after a rejected login,
        but retries after an outage.
        """
        try:
            yield
        except AuthenticationError as error:
            if self._login not in _accepted:
                raise
            text = f"waiting for a renewal of {self._login[1]}: {error}"
            raise UnavailableError(text, error.reason, retryable=True) from error

    def _timed_out_recently(self) -> bool:
        return monotonic() - _timeouts.get(self._key, -FAIL_FAST_S) < FAIL_FAST_S

    def inboxes(self) -> list[Inbox]:
        """Return the received-message buffers of all kombu connections that share this client."""
        forks.detect_fork()
        with _lock:
            return [inbox for inbox in self._shared.inboxes if not inbox.is_inherited]

    def close(self) -> None:
        """Close this connection's inbox. If no other connection uses the shared client, log out."""
        self.inbox.close()
        forks.detect_fork()
        with _lock:
            if self.inbox not in self._shared.inboxes:
                return
            self._shared.inboxes.remove(self.inbox)
            if self._shared.inboxes:
                return
            del _shared[self._key]
        if (runtime := self.client._runtimes.get(forks.process)) is not None:
            _last_members[self._key] = runtime.broker._connection.members.current
        if self._timed_out_recently():  # the logout would time out too, while the caller waits for its error
            threading.Thread(target=self._log_out, name="sybline logout", daemon=True).start()
        else:
            self._log_out()

    def _log_out(self) -> None:
        with suppress(BrokerError):  # each publish has reported its own error, and the session expires by itself
            self.client.close()


def _check_reachable(addresses: Sequence[str], timeout_s: float | None) -> None:
    """Raise ConnectionError if no member accepts connections, so that kombu fails over without waiting."""
    failed: OSError | None = None
    for address in addresses:
        try:
            socket.create_connection(host_and_port(address), timeout_s and timeout_s / len(addresses)).close()
            return
        except OSError as error:
            failed = error
    raise ConnectionError(f"no member can be reached: {failed}") from failed
