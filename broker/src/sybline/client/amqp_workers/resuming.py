"""Resumes the leases of a worker's lost AMQP connections, on a connection and in a thread of its own (ADR-0071).

The framework reconnects when it likes, which may be after its running task or after a long backoff.
"""

import logging
import math
import secrets
import threading
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from enum import Enum, auto
from functools import partial
from itertools import count, cycle
from time import monotonic
from typing import Any, Final, NamedTuple, Protocol

from sybline import limits
from sybline.amqp_codec import extensions
from sybline.client.amqp_workers.failover import Send, SendTimeoutError
from sybline.client.amqp_workers.leases import LeaseChannel, Verdict, WorkerLeases, send_verdict
from sybline.util.durations import read_seconds

SILENCE_S: Final = 5.0  # The leases of a hung member have at least 11 s left, and a proxy may lead to it again.
_SILENCE_S_MIN: Final = 3.0  # A member sends a heartbeat every two seconds.
_SILENCE_S_SAFE: Final = 8.0
# While the thread connects.
_CONNECTS_S: Final = (1.5, 1.5, 1.5, 4.0)  # The timeouts of successive logins.
_PAUSE_S: Final = 0.5
_REFUSALS_MAX: Final = 30  # In a row. A login may pass later, as with a renewed token or a freed connection.
# While it has a connection.
_CALL_S: Final = 10.0
_POLL_S: Final = 1.0
_VERDICTS_AT_ONCE: Final = 1_000  # The tags to release and the late acks must fit into a frame.
_HAND_BACK_S: Final = 5.0  # The framework has this long after its reconnect to declare its exclusive queues.
# In the state CLOSING.
_EXIT_S: Final = 15.0  # An exiting worker waits until its members are silent this long. By then leases have expired.
_RECENT_S: Final = 60.0  # It does not wait for acks that are older.
_EXIT_CONNECTS: Final = 3  # Nor after so many connects in a row have failed without a timeout: its members are gone.
_current: Final[ContextVar["Resumer | None"]] = ContextVar("resumer", default=None)
log = logging.getLogger(__name__)


class ResumeOptions(NamedTuple):
    """The options of `setup` and `SyblineBroker`."""

    silence_s: float | None = None
    grace_s: float = limits.RESUME_GRACE_S_DEFAULT


def read_resume_options(silence_timeout: object, resume_grace: object) -> ResumeOptions:
    """Return the options, or raise ValueError."""
    silence_s, grace_s = None, limits.RESUME_GRACE_S_DEFAULT
    if silence_timeout is not None:
        silence_s = read_seconds("silence_timeout", silence_timeout, _SILENCE_S_MIN, math.inf)
    if resume_grace is not None:
        grace_s = read_seconds("resume_grace", resume_grace, 0, limits.RESUME_GRACE_S_MAX)
    return ResumeOptions(silence_s, grace_s)


def new_client_properties() -> dict[str, object]:
    """Return what a new connection tells its member. Within `Resumer.connecting`, that includes its worker."""
    resumer = _current.get()
    identity = {} if resumer is None else {extensions.RESUME_CAPABILITY: resumer.identify_connection()}
    return {extensions.PING_CAPABILITY: True, extensions.NOTICES_PROPERTY: True, **identity}


def note_refused_login() -> None:
    """Give up a resuming connection that has no jobs, because it may be the last that the limits allow."""
    if (resumer := _current.get()) is not None:
        resumer.on_refused_login()


class RefusedError(Exception):
    """A member has rejected the login or a method."""


class ResumingConnection(Protocol):
    """A connection of the framework's AMQP library with one channel, whose waits obey the `current_send`.

    Its methods raise RefusedError, or OSError or SendTimeoutError if the connection is lost.
    """

    channel: LeaseChannel
    capabilities: Mapping[str, Any]  # Of its member.

    def declare(self, queue: str, arguments: dict[str, Any]) -> int:
        """Declare a queue passively, and return its number of messages."""

    def get(self, queue: str) -> tuple[int, str] | None:
        """Return the tag and the receipt of the next message."""

    def settle(self, tag: int, verdict: Verdict) -> None:
        """Send an ack, a requeue or a reject."""

    def close(self) -> None:
        """Close it cleanly."""

    def abandon(self) -> None:
        """Free it without ending its socket."""


class _State(Enum):
    """The states of a `Resumer`, and what ends each."""

    IDLE = auto()  # No thread runs. `lose` leads to RESUMING, and `close` to CLOSED.
    RESUMING = auto()  # The thread runs. It returns to IDLE once nothing needs it, and `close` leads to CLOSING.
    # `close` waits for the thread, which returns to IDLE once a member has confirmed the last verdicts. If the thread
    # gives up, or the wait ends first, the state is CLOSED.
    CLOSING = auto()
    CLOSED = auto()  # This is final. A thread that still runs ends after its current attempt.


class Resumer:
    """The identity and the leases of one worker process. Any thread may call its public methods."""

    def __init__(
        self, options: ResumeOptions, connect: Callable[[], ResumingConnection], *, has_queues: bool = True
    ) -> None:
        """With `has_queues`, the framework declares exclusive queues, which are kept until it has reconnected."""
        self.options, self.leases, self._connect, self._has_queues = options, WorkerLeases(), connect, has_queues
        self._secret, self._numbers = secrets.token_hex(16), count()
        self._lock, self._wake = threading.Lock(), threading.Event()
        # All threads share these under the lock, which is never held during a call to a member.
        self._state = _State.IDLE
        self._thread: threading.Thread | None = None  # The latest, for `close` to wait for.
        self._lost: list[LeaseChannel] = []  # Those that are not taken over yet.
        self._verdicts: deque[tuple[LeaseChannel, int, Verdict, str]] = deque()  # For the thread to send.
        self._keeps_queues_until_s = 0.0
        self._heard_at_s = -math.inf  # The last response, refused connect, or frame of a lost connection.
        # Only the thread uses these.
        self._refusals = self._failed_connects = 0  # In a row.
        self._late_acks: list[str] = []  # Taken from the leases, and not confirmed yet.
        self._too_late: set[str] = set()  # The messages that were logged as such.
        if self.silence_s > _SILENCE_S_SAFE:
            log.warning("silence_timeout is over %g s, so a job can start again if its member hangs", _SILENCE_S_SAFE)

    # --- for the framework's connections ---
    @contextmanager
    def connecting(self) -> Iterator[None]:
        """Have the connections that a block opens belong to this worker."""
        token = _current.set(self)
        try:
            yield
        finally:
            _current.reset(token)

    def identify_connection(self) -> dict[str, object]:
        return {"worker": self._secret, "connection": next(self._numbers)}

    @property
    def arguments(self) -> dict[str, Any]:
        """Those of RESUME_QUEUE with which a channel becomes resumable."""
        return {"grace": round(self.options.grace_s * 1000)}

    @property
    def silence_s(self) -> float:
        """The time after which a connection with such a channel leaves a silent member."""
        return self.options.silence_s or SILENCE_S

    def on_reconnect(self, *, is_resumable: bool) -> None:
        """Note that the framework has a connection again."""
        if self.options.grace_s not in (0, limits.RESUME_GRACE_S_DEFAULT) and not is_resumable:
            log.warning("resume_grace has no effect, because this worker does not resume its jobs")
        self._keep_queues(_HAND_BACK_S)

    def on_refused_login(self) -> None:
        self._keep_queues(0)

    def _keep_queues(self, seconds: float) -> None:
        with self._lock:
            self._keeps_queues_until_s = monotonic() + seconds

    def lose(self, channel: LeaseChannel, silent_s: float = 0.0) -> None:
        """Have the leases of a channel taken over, and then end its connection. This is idempotent."""
        with self._lock:
            if not self.leases.lose(channel):
                return
            if self._state is _State.CLOSED:
                channel.close_socket()
                return
            self._lost.append(channel)
            self._keeps_queues_until_s = math.inf
            self._heard_at_s = max(self._heard_at_s, monotonic() - silent_s)
            if self._state is _State.IDLE:
                self._state = _State.RESUMING
                self._thread = threading.Thread(target=self._run, name="sybline resume", daemon=True)
                self._thread.start()
        self._wake.set()

    def finish(self, channel: LeaseChannel) -> None:
        """Forget a channel whose verdicts are committed, and whose connection has closed."""
        if self.leases.lose(channel):
            channel.close_socket()

    def close(self) -> None:
        """Send the last verdicts before the process exits. The member requeues the other messages."""
        with self._lock:
            thread, tried_s = self._thread, monotonic() - self._heard_at_s
            if thread is None or self._state is not _State.RESUMING:
                self._state = _State.CLOSED
                return
            self._state = _State.CLOSING
        self._wake.set()
        has_recent_acks = monotonic() - self.leases.settled_at_s < _RECENT_S
        thread.join(max(_POLL_S, _EXIT_S - tried_s) if has_recent_acks else _POLL_S)
        with self._lock:
            is_confirmed, self._state = self._state is _State.IDLE, _State.CLOSED
        if has_recent_acks and not is_confirmed:
            log.warning("No member has confirmed the last acks of this worker, so those jobs may run again")

    # --- the thread ---
    def _run(self) -> None:
        for connect_s in cycle(_CONNECTS_S):
            self._attempt(connect_s)
            with self._lock:
                if self._state is _State.CLOSING and self._failed_connects >= _EXIT_CONNECTS:
                    self._state = _State.CLOSED
                if self._state is _State.CLOSED:
                    break
                if not self._lost:
                    self._state = _State.IDLE
                    return
            self._wake.clear()
            self._wake.wait(_PAUSE_S)
        self._forget(self._list_lost())

    def _attempt(self, connect_s: float) -> None:
        """Connect, and serve until nothing needs that connection, or until it fails."""
        send = Send(2 * connect_s)  # One member gets half of a send's time.
        self._failed_connects += 1
        try:
            with self.connecting(), send:
                connection = self._connect()
            self._failed_connects = 0
            self._serve(connection)
        except (OSError, SendTimeoutError) as error:
            self._refusals = 0
            log.debug("No member could resume the jobs of this worker yet: %r", error)
        except Exception as error:  # noqa: BLE001 - not even an application's hook may end resuming for good
            self._on_refusal(error)
        if send.connect_timeouts:  # A login waits for an election.
            self._failed_connects = 0
        elif self._failed_connects:  # The members are down, so an election is still to come.
            self._note_heard()

    def _on_refusal(self, error: Exception) -> None:
        self._refusals += 1
        if self._refusals >= _REFUSALS_MAX:
            log.warning("This worker cannot resume its jobs: %s", error, exc_info=not isinstance(error, RefusedError))
            self._refusals = 0
            self._keep_queues(0)
            self._forget(self._list_lost())

    def _serve(self, connection: ResumingConnection) -> None:
        """Take over lost channels and send verdicts, until nothing needs this connection."""
        own = connection.channel
        try:
            while True:
                self._wake.clear()
                is_last = not self._is_needed(own)
                has_more = self._exchange(connection)
                with self._lock:
                    if self._verdicts or has_more:
                        continue
                if is_last:
                    break
                self._wake.wait(_POLL_S)
            with Send(_CALL_S):
                connection.close()
            self.finish(own)
        finally:
            if self.leases.lose(own):  # It has failed.
                with self._lock:
                    self._lost.append(own)
                connection.abandon()

    def _is_needed(self, own: LeaseChannel) -> bool:
        has_leases = any(each.is_on(own) for each in self.leases.list_open()) or self.leases.expects_late_acks()
        with self._lock:
            keeps_queues = self._has_queues and monotonic() < self._keeps_queues_until_s
            return self._state is _State.RESUMING and bool(has_leases or self._lost or keeps_queues)

    def _list_lost(self) -> list[LeaseChannel]:
        with self._lock:
            return list(self._lost)

    def _note_heard(self) -> None:
        with self._lock:
            self._heard_at_s = monotonic()

    def _exchange(self, connection: ResumingConnection) -> bool:
        """Send the verdicts, and take over lost channels. Return whether more late acks may be waiting."""
        # They are taken first, so that this call also takes over the channels on which they were lost.
        acked = self._late_acks = self._late_acks or self.leases.take_late_acks(_VERDICTS_AT_ONCE)
        released, lost = self._send_verdicts(connection), self._list_lost()
        arguments = self.arguments | {"release": released, "connections": [each.number for each in lost]}
        if acked and connection.capabilities.get(extensions.LATE_ACKS_CAPABILITY):
            arguments["acked"] = acked
        with Send(_CALL_S):  # Its response also confirms the verdicts.
            resumed = connection.declare(extensions.RESUME_QUEUE, arguments)
        self._late_acks = []
        for _ in range(resumed):
            with Send(_CALL_S):
                delivery = connection.get(extensions.RESUME_QUEUE)
            if delivery is not None:
                settle = partial(self._queue_verdict, connection.channel, delivery[0])
                self.leases.receive(connection.channel, delivery[1], settle, is_resumed=True)
        self._refusals = 0
        self._note_heard()
        if resumed:
            log.info("This worker has resumed %d unacked jobs on a new connection", resumed)
        if lost:
            self._forget(lost)
        return bool(acked)

    def _queue_verdict(self, channel: LeaseChannel, tag: int, verdict: Verdict, error: str) -> None:
        with self._lock:
            self._verdicts.append((channel, tag, verdict, error))
        self._wake.set()

    def _send_verdicts(self, connection: ResumingConnection) -> list[int]:
        """Send the acks and rejects, and return the tags to release."""
        with self._lock:
            batch = [self._verdicts.popleft() for _ in range(min(len(self._verdicts), _VERDICTS_AT_ONCE))]
        released = []
        for channel, tag, verdict, error in batch:
            if channel.is_lost:  # It is sent again when its message has a new tag.
                continue
            if verdict == "release":
                released.append(tag)
                continue
            with Send(_CALL_S):
                send_verdict(tag, error, connection.declare, partial(connection.settle, tag, verdict))
        return released

    def _forget(self, lost: list[LeaseChannel]) -> None:
        """End the connections that have no leases any more, and log the jobs that have lost theirs."""
        with self._lock:
            self._lost = [each for each in self._lost if each not in lost]
            is_last = not self._lost
        for each in lost:
            each.close_socket()
        if is_last:
            before, self._too_late = self._too_late, self.leases.list_stranded()
            if jobs := len(self._too_late - before):
                log.warning("This worker has reconnected too late for %d jobs, which may also run on another one", jobs)
