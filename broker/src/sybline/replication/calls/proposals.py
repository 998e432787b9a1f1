"""The commands that this member has proposed, and the callers that wait for their replies.

Each command gets a request id (origin, sequence). A failed command is reported as definitely not applied only if every
submission to a leader was rejected; otherwise its outcome is unknown (ADR-0003). When the leader or the connection to
it changes, every command without a reply is submitted again. A retry has the same id, so the state machine applies it
once (P-9).

Commands may enter the log in another order than they were proposed, because later ones overtake one that is retried.
Replies are always passed on in log order (O-5).
"""

from collections.abc import Callable, Mapping
from functools import partial
from typing import Protocol

from sybline import limits
from sybline.clock import Clock
from sybline.errors import DeadlinePassed, NoLeader, NotProposed, OutcomeUnknown, Overloaded, SyblineError
from sybline.replication.calls.codec import encode_request
from sybline.replication.calls.leader_route import LeaderRoute
from sybline.replication.counters import Observer
from sybline.state_machine.commands import AnyCommand
from sybline.state_machine.replies import AnyReply, Reason, Rejected

WAITER_BYTES = 1_024  # memory of a waiting command besides its payload; it counts against the bound


class ReplyFuture(Protocol):
    """Receives the outcome of a command. An asyncio.Future satisfies this protocol."""

    def done(self) -> bool: ...

    def set_result(self, result: AnyReply, /) -> None: ...

    def set_exception(self, exception: SyblineError, /) -> None: ...


class _Waiter:
    __slots__ = (
        "deadline_s",
        "future",
        "give_up_s",
        "payload",
        "rejections",
        "retry_s",
        "sends",
        "size_bytes",
        "started_s",
    )

    def __init__(self, payload: bytes, future: ReplyFuture, started_s: float, deadline_s: float) -> None:
        self.payload = payload
        self.size_bytes = len(payload) + WAITER_BYTES
        self.future = future
        self.started_s = started_s
        self.deadline_s = deadline_s
        self.give_up_s = 0.0  # when to give up, as long as the command is definitely in no log
        self.set_leader_timeout(started_s)
        self.sends = 0  # how often it was submitted
        self.rejections = 0  # how often it was definitely rejected; if this is less than `sends`, it may be in a log
        self.retry_s: float | None = 0.0  # when to submit it again; None if no retry is scheduled

    @property
    def may_be_appended(self) -> bool:
        return self.sends > self.rejections

    def set_leader_timeout(self, now_s: float) -> None:
        """Set when to stop waiting for a leader: after LEADER_WAIT_S, but before the caller's deadline."""
        timeout_s = (self.deadline_s - self.started_s) * limits.SHARE_OF_DEADLINE
        self.give_up_s = min(self.started_s + timeout_s, now_s + limits.LEADER_WAIT_S)

    def next_event_s(self) -> float:
        ends_s = self.deadline_s if self.may_be_appended else self.give_up_s
        return ends_s if self.retry_s is None else min(ends_s, self.retry_s)


class Proposals:
    """This process's proposed commands that await a reply, by sequence number."""

    def __init__(
        self,
        *,
        origin: int,
        route: LeaderRoute,
        clock: Clock,
        observer: Observer,
        log_now_ms: Callable[[], int] = lambda: 0,
        pending_bytes_max: int = limits.PENDING_PROPOSAL_BYTES_MAX,
        replied: Callable[[ReplyFuture], None] = lambda _future: None,
    ) -> None:
        """`origin` identifies this process, and no other process has the same one.

        `log_now_ms` returns the log time that an entry would get now. `replied` is called with each future that has
        got its reply, in log order.
        """
        self._replied = replied
        self._log_now_ms = log_now_ms
        self.origin = origin
        self._route = route
        self._clock = clock
        self._observer = observer
        self._waiters: dict[int, _Waiter] = {}  # in order of sequence
        self._next_sequence = 1
        self._lowest = 1  # no waiter has a smaller sequence
        self._pending_bytes = 0
        self._pending_bytes_max = pending_bytes_max
        self._route_open = False
        self.next_event_s = float("inf")  # when `poll` has something to do (monotonic seconds)
        self._stopped = False
        self._excluded_because = ""

    def __len__(self) -> int:
        return len(self._waiters)

    @property
    def pending_bytes(self) -> int:
        return self._pending_bytes

    @property
    def last_sequence(self) -> int:
        """Return the sequence number of the most recently added command."""
        return self._next_sequence - 1

    def add(self, command: AnyCommand, *, deadline_s: float, future: ReplyFuture) -> int:
        """Submit a command and return the sequence number assigned to it. `deadline_s` is seconds from now.

        Raises:
            NotProposed: the deadline has passed already, or this member is stopping.
            NoLeader: this member was removed, or its state has diverged.
            Overloaded: the bound on pending bytes is reached (Z-6).
        """
        if self._stopped or deadline_s <= 0:
            raise NotProposed("this member is shutting down" if self._stopped else "the deadline has passed")
        if self._excluded_because:
            raise NoLeader(self._excluded_because)
        now_s = self._clock.monotonic_s()
        sequence = self._next_sequence
        payload = encode_request(self.origin, sequence, self._lowest_pending_sequence(), command, self._log_now_ms())
        waiter = _Waiter(payload, future, now_s, now_s + deadline_s)
        self._reserve_pending_bytes(waiter)
        self._next_sequence = sequence + 1
        self._waiters[sequence] = waiter
        if self._route_open:
            self._submit(sequence, waiter)
        else:
            waiter.retry_s = None  # `on_leader_route_changed` submits it
        self._schedule_poll(waiter)
        return sequence

    def drop(self, sequence: int) -> None:
        """Forget a command whose caller no longer waits. It may still be applied (C-4)."""
        self._remove(sequence)

    def on_applied(self, sequence: int, reply: AnyReply) -> None:
        """Pass the reply to the caller once a command that this process proposed is applied locally."""
        waiter = self._remove(sequence)
        if waiter is None or waiter.future.done():
            return
        if type(reply) is Rejected and reply.reason is Reason.REPLY_FORGOTTEN:
            waiter.future.set_exception(OutcomeUnknown("the reply to the first attempt is no longer cached"))
            return
        waiter.future.set_result(reply)
        self._replied(waiter.future)
        self._observer.proposal_seconds(self._clock.monotonic_s() - waiter.started_s)

    def on_snapshot_installed(self, replies_of: Callable[[int], Mapping[int, AnyReply]]) -> None:
        """After a snapshot is installed, complete the pending commands whose replies are cached in its state."""
        for sequence, reply in replies_of(self.origin).items():
            self.on_applied(sequence, reply)

    def on_leader_route_changed(self, *, is_open: bool) -> None:
        """Resubmit all commands without a reply, because the leader or the connection to it changed."""
        self._route_open = is_open
        for sequence, waiter in list(self._waiters.items()):
            if is_open:
                self._submit(sequence, waiter)
            else:
                waiter.retry_s = None
            self._schedule_poll(waiter)

    def on_rejected(self, sequence: int, overload: Overloaded | None) -> None:
        """Schedule a retry of a command that a leader has rejected, and so definitely did not append.

        If `overload` is given, fail the command with that error instead, unless another attempt may have been appended.
        """
        waiter = self._waiters.get(sequence)
        if waiter is None:
            return
        waiter.rejections += 1
        if overload is not None and not waiter.may_be_appended:
            self._fail(sequence, overload)
            return
        now_s = self._clock.monotonic_s()
        if waiter.rejections == 1:
            waiter.set_leader_timeout(now_s)
        waiter.retry_s = self._retry_at_s()
        self._schedule_poll(waiter)

    def poll(self, now_s: float) -> float:
        """Fail overdue commands and retry rejected ones. Return when to call again (monotonic seconds)."""
        if now_s < self.next_event_s:
            return self.next_event_s
        self.next_event_s = float("inf")
        for sequence, waiter in list(self._waiters.items()):
            self._expire_or_retry(sequence, waiter, now_s)
        return self.next_event_s

    def stop(self) -> None:
        """Fail all waiting commands and accept no more."""
        self._stopped = True
        self._fail_all(NotProposed("this member is shutting down"))

    def set_rejection_reason(self, reason: str) -> None:
        """Fail all pending and future commands with NoLeader(`reason`). An empty `reason` accepts commands again."""
        self._excluded_because = reason
        if reason:
            self._fail_all(NoLeader(reason))

    def _fail_all(self, error: SyblineError) -> None:
        """Fail all waiters: with `error` if the command is definitely in no log, otherwise with an unknown outcome."""
        for sequence, waiter in list(self._waiters.items()):
            unknown = OutcomeUnknown(f"{error} before the outcome is known")
            self._fail(sequence, unknown if waiter.may_be_appended else error)

    def _reserve_pending_bytes(self, waiter: _Waiter) -> None:
        if len(waiter.payload) > limits.ENTRY_BYTES_MAX:
            raise ValueError(
                f"a command of {len(waiter.payload)} bytes exceeds the log entry size limit; "
                "the API layer should have rejected it"
            )
        if self._pending_bytes + waiter.size_bytes > self._pending_bytes_max:
            raise Overloaded("pending proposals of this member")
        self._pending_bytes += waiter.size_bytes

    def _lowest_pending_sequence(self) -> int:
        """Return the lowest sequence number that still awaits a reply, or the next one if none does."""
        lowest, waiters = self._lowest, self._waiters
        while lowest < self._next_sequence and lowest not in waiters:
            lowest += 1
        self._lowest = lowest
        return lowest

    def _submit(self, sequence: int, waiter: _Waiter) -> None:
        waiter.retry_s = None
        waiter.sends += 1  # before the call, because a rejection may come back from inside it
        if not self._route.propose(waiter.payload, partial(self.on_rejected, sequence)):
            waiter.sends -= 1
            waiter.retry_s = self._retry_at_s()

    def _retry_at_s(self) -> float | None:
        return self._clock.monotonic_s() + limits.REJECTED_RETRY_S if self._route_open else None

    def _schedule_poll(self, waiter: _Waiter) -> None:
        event_s = waiter.next_event_s()
        if event_s < self.next_event_s:
            self.next_event_s = event_s

    def _expire_or_retry(self, sequence: int, waiter: _Waiter, now_s: float) -> None:
        if waiter.may_be_appended and now_s >= waiter.deadline_s:
            self._fail(sequence, DeadlinePassed("the deadline passed after proposing"))
            return
        if not waiter.may_be_appended and now_s >= waiter.give_up_s:
            self._fail(sequence, NoLeader("no leader accepted the command in time"))
            return
        if waiter.retry_s is not None and now_s >= waiter.retry_s and self._route_open:
            self._submit(sequence, waiter)
        if sequence in self._waiters:
            self._schedule_poll(waiter)

    def _fail(self, sequence: int, error: SyblineError) -> None:
        waiter = self._remove(sequence)
        if waiter is not None and not waiter.future.done():
            waiter.future.set_exception(error)

    def _remove(self, sequence: int) -> _Waiter | None:
        waiter = self._waiters.pop(sequence, None)
        if waiter is not None:
            self._pending_bytes -= waiter.size_bytes
        return waiter
