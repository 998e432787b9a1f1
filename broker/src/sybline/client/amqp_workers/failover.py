"""When a job framework's connection leaves its member, and which member it tries next (ADR-0065)."""

import logging
import math
from collections import deque
from collections.abc import Callable, Sequence
from contextvars import ContextVar
from time import monotonic, sleep
from typing import Final, NamedTuple, Self

from sybline import limits
from sybline.errors import name_alarm_limit
from sybline.util.durations import to_seconds

CONNECT_S: Final = 4.0  # Celery's default. It also applies where a library would wait for a login without a limit.
SENDER_SILENCE_S: Final = 6.0  # Behind a proxy, two connects of 4 s may reach the same member after this.
WORKER_SILENCE_S: Final = 15.0  # Unless it can resume. By then the sessions of a hung member have ended.
REPEATED_SILENCE_S: Final = 1.0  # For a member that another connection of this process has just left.
RESPONSE_S: Final = 10.0  # A member may answer pings, and yet be unable to commit. An election takes less.
SENDER_TICK_S: Final = 0.25
WORKER_TICK_S: Final = 1.0
SPARE_CONNECTS: Final = 2  # So many connects of a send may time out without using up one of its retries.
_RECONNECT_PAUSE_S: Final = 2.0
_UNREAD_BYTES_MAX: Final = 32 << 10  # Half of the first window that Linux gives a peer.
_left_at_s: dict[str, float] = {}  # When this process last gave up on each of its configured addresses.
log = logging.getLogger(__name__)


class SendTimeoutError(Exception):
    """A send has reached its deadline. Each framework converts this to an error that it does not retry."""


def read_send_timeout(value: object) -> float:
    """Return the seconds of the setting `send_timeout`, or raise ValueError."""
    seconds = math.inf if value is None else to_seconds(value)
    if isinstance(seconds, bool) or not isinstance(seconds, int | float) or not seconds > 0:
        raise ValueError(f"send_timeout must be a positive number of seconds or None, not {value!r}")
    return seconds


class Send:
    """One call that sends a job, with all its attempts. Within its block, it is the `current_send`.

    One that `continues_job` waits until the broker is back, whatever the timeout. Its error would fail a job that has
    succeeded, and its wait is part of that job's run.
    """

    def __init__(self, timeout_s: float = math.inf, *, continues_job: bool = False) -> None:
        self.timeout_s, self.continues_job = math.inf if continues_job else timeout_s, continues_job
        self.connect_timeouts = 0
        self.alarm = ""  # The one that it has last waited for.
        self.last_address = ""  # It connects there only after all others.
        self._ends_s = monotonic() + self.timeout_s

    def __enter__(self) -> Self:
        self._token = current_send.set(self)
        return self

    def __exit__(self, *_: object) -> None:
        current_send.reset(self._token)

    def remaining_s(self) -> float:
        """Return the time until the deadline, or raise SendTimeoutError."""
        if (left_s := self._ends_s - monotonic()) <= 0:
            text = f"the broker has not confirmed the job within the send_timeout of {self.timeout_s:g} seconds"
            raise SendTimeoutError("; ".join(filter(None, (text, "it may still be stored", self.alarm))))
        return left_s

    def limit_s(self, usual_s: float) -> float:
        """Return the time for one member, which leaves some of the send's for another."""
        return min(usual_s, self.timeout_s / 2)


current_send: Final[ContextVar[Send | None]] = ContextVar("current_send", default=None)
# In the thread with which a worker consumes, this raises once the worker is stopping. Its exit waits for that thread.
raise_if_stopping: Final[ContextVar[Callable[[], object]]] = ContextVar("raise_if_stopping", default=lambda: None)


def is_follow_up() -> bool:
    """Return whether the current send continues a job."""
    return (send := current_send.get()) is not None and send.continues_job


def within_send_s(seconds: float) -> float:
    """Return a time that ends with the current send at the latest, or raise SendTimeoutError if that has ended."""
    return seconds if (send := current_send.get()) is None else min(seconds, send.remaining_s())


def shortest(timeout_s: float | None, limit_s: float) -> float | None:
    """Return a library's timeout, for which None is infinite, within a limit."""
    return limit_s if limit_s < (timeout_s or math.inf) else timeout_s


def avoid(address: str, why: str) -> None:
    """Have new connections try the other members first."""
    log.warning("Leaving the broker at %s: %s", address, why)
    _left_at_s[address] = monotonic()


def left_at_s(address: str) -> float:
    """Return the key by which addresses are tried."""
    return _left_at_s.get(address, -math.inf)


def connect_to_any[T](
    send: Send, addresses: Sequence[str], connect: Callable[[int, float], T], errors: tuple[type[Exception], ...]
) -> T:
    """Connect to the first member that responds, or raise the last error.

    `connect` gets the index of an address and the most seconds that it may take, and raises TimeoutError after those or
    its own. Such an address is tried again, because it may be that of a proxy.
    """
    while send.continues_job:
        send.connect_timeouts = 0
        try:
            return _try_each(send, addresses, connect, errors)
        except errors as error:
            log.warning("A job cannot continue until the broker is back: %r", error)
            raise_if_stopping.get()()
            sleep(_RECONNECT_PAUSE_S)
    return _try_each(send, addresses, connect, errors)


def _try_each[T](
    send: Send, addresses: Sequence[str], connect: Callable[[int, float], T], errors: tuple[type[Exception], ...]
) -> T:
    ranks = [(each == send.last_address, left_at_s(each)) for each in addresses]
    waiting = deque(sorted(range(len(addresses)), key=ranks.__getitem__))
    while True:
        at = waiting.popleft()
        try:
            return connect(at, send.limit_s(send.remaining_s()))
        except TimeoutError:
            avoid(addresses[at], "it has not completed a login in time")
            send.connect_timeouts += 1
            if send.connect_timeouts > SPARE_CONNECTS:
                raise
            raise_if_stopping.get()()
            waiting.append(at)
        except errors:
            if not waiting:
                raise


class Traffic(NamedTuple):
    """What a thread can see of a connection that it does not read."""

    frames_read: int = 0
    bytes_unread: int = 0
    frames_sent: int = 0


class SilenceWatch:
    """Holds all times of a connection's silence, and decides when to ping its member and when to leave it.

    It counts only the time in which the process could have heard the member, so a blocked or overloaded client blames
    none. The thread that reads the connection calls `check` or `poll`. Another one may call `check_unread`.
    """

    def __init__(self, address: str, ping: Callable[[], object] | None) -> None:
        """`ping` is None for a connection that has not asked its member to answer pings."""
        self.address, self._ping = address, ping
        self.is_blocked = False  # The member has announced an alarm.
        self.worker_limit_s = WORKER_SILENCE_S  # It applies while no send waits.
        self.alarm = ""
        self._traffic, self._unheard_s, self._unsent_s = Traffic(), 0.0, 0.0  # Only `check_unread` changes these.
        self.on_response()

    @property
    def silent_s(self) -> float:
        """How long the member has been silent. Both threads count the same seconds, so their counts do not add up."""
        return max(self._waited_s, self._unheard_s)

    def on_blocked(self, reason: str | None) -> None:
        """Note an alarm, or None. A member also sends the latter while a message is arriving over a slow link."""
        self.is_blocked, self.alarm = reason is not None, name_alarm_limit(reason or "")
        if (send := current_send.get()) is not None:
            send.alarm = self.alarm
        self.on_response()

    def on_frame(self) -> None:
        """Note that the member is alive."""
        self._heard_at_s, self._waited_s = monotonic(), 0.0
        self._pinged_at_s: float | None = None

    def on_response(self) -> None:
        """Note that the member has made progress."""
        self.on_frame()
        self._unanswered_s = 0.0

    def check(self, waited_s: float, send: Send | None, *, is_expendable: bool = False) -> None:
        """Count a wait, which `send` spends on a response. A connection that `is_expendable` leaves as early.

        Raises:
            ConnectionError: the member is silent, and the caller must drop the connection.
            SendTimeoutError: the caller must drop it too, because a late response would reach the next call.
        """
        waited_s = min(waited_s, WORKER_TICK_S)
        self._waited_s += waited_s
        self._unanswered_s = 0.0 if send is None or self.is_blocked else self._unanswered_s + waited_s
        may_leave_early = (send is not None or is_expendable) and not self.is_blocked
        is_repeated = may_leave_early and left_at_s(self.address) > self._heard_at_s
        if is_repeated and self._pinged_at_s is not None and self._waited_s >= REPEATED_SILENCE_S:
            raise ConnectionError(f"the broker at {self.address} is still silent")
        limit_s = self.worker_limit_s if send is None else send.limit_s(SENDER_SILENCE_S)
        if self._pinged_at_s is not None:
            self._leave_if_silent(self._waited_s, limit_s)
        if send is not None:
            if self._unanswered_s >= min(RESPONSE_S, 0.8 * send.timeout_s):  # A later send must not start here again.
                raise self.leave(f"it has not responded for {self._unanswered_s:.0f} seconds")
            send.alarm = self.alarm
            send.remaining_s()
        if is_repeated or self._waited_s >= limit_s / 3:
            self._ping_once()

    def poll(self) -> None:
        """Check a connection that only writes, such as one for results, after reading all that has arrived."""
        if self._pinged_at_s is not None:
            self._leave_if_silent(monotonic() - self._pinged_at_s, RESPONSE_S)
        elif monotonic() - self._heard_at_s >= WORKER_SILENCE_S / 3:
            self._ping_once()

    def check_unread(self, waited_s: float, traffic: Traffic, *, may_ping: bool) -> None:
        """Count a wait of a thread that does not read. `may_ping` says that no other thread uses the socket now.

        The member of a resumable connection sends heartbeats unasked, for a while after each frame that it gets.
        """
        before, self._traffic = self._traffic, traffic
        self._unsent_s = self._unsent_s + waited_s if traffic.frames_sent == before.frames_sent else 0.0
        has_heard = (traffic.frames_read, traffic.bytes_unread) != (before.frames_read, before.bytes_unread)
        # Silence says nothing about a member that owes no frame, or whose frames may not fit into the socket.
        owes_frames = may_ping or self._unsent_s < limits.AMQP_UNASKED_HEARTBEATS_S
        may_be_full = traffic.bytes_unread >= _UNREAD_BYTES_MAX
        self._unheard_s = 0.0 if has_heard or may_be_full or not owes_frames else self._unheard_s + waited_s
        self._leave_if_silent(self._unheard_s, self.worker_limit_s)
        if self._ping is not None and may_ping and (may_be_full or self._unheard_s >= self.worker_limit_s / 2):
            self._ping()

    def _leave_if_silent(self, silent_s: float, limit_s: float) -> None:
        if silent_s >= limit_s:
            raise self.leave(f"it has been silent for {limit_s:g} seconds")

    def _ping_once(self) -> None:
        if self._ping is not None and self._pinged_at_s is None:
            self._pinged_at_s = monotonic()
            self._ping()

    def leave(self, why: str) -> ConnectionError:
        """Avoid the member from now on, and return the error for that."""
        avoid(self.address, why)
        return ConnectionError(f"left the broker at {self.address}: {why}")
