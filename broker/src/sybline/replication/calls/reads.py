"""Linearizable reads with Raft's read index. A read barrier waits until all earlier commits are applied locally.

Barriers share the next read index request to be sent, so one heartbeat round confirms them all. A barrier with a `note`
(a piggybacked request to the leader) gets its own. When the leader or the connection changes, the request is retried.
That is always safe, because a read changes nothing.
"""

from typing import Protocol

from sybline import limits
from sybline.clock import Clock
from sybline.errors import Behind, NoLeader, NotProposed, Overloaded, SyblineError
from sybline.replication.calls.leader_route import LeaderRoute
from sybline.replication.raft.messages import NOTE_BYTES_MAX
from sybline.replication.raft.node import RaftNode


class ReadFuture(Protocol):
    """Receives the result of a read barrier. An asyncio.Future satisfies this protocol."""

    def done(self) -> bool: ...

    def set_result(self, result: bytes, /) -> None: ...

    def set_exception(self, exception: SyblineError, /) -> None: ...


class _Barrier:
    __slots__ = ("ends_s", "future")

    def __init__(self, future: ReadFuture, now_s: float, deadline_s: float) -> None:
        self.future = future
        # A read changes nothing, so its outcome is never unknown.
        self.ends_s = now_s + min(deadline_s * limits.SHARE_OF_DEADLINE, limits.LEADER_WAIT_S)


class _Request:
    __slots__ = ("barriers", "index", "note", "note_response", "retry_s", "sent")

    def __init__(self, note: bytes) -> None:
        self.note = note
        self.barriers: list[_Barrier] = []
        self.sent = False
        self.retry_s: float | None = None
        # The entry that must be applied here first; None until the leader has responded.
        self.index: int | None = None
        self.note_response = b""


class Reads:
    """This process's pending read barriers, grouped by read index request."""

    def __init__(self, *, node: RaftNode, route: LeaderRoute, clock: Clock, first_request: int) -> None:
        """`first_request` is the first request id. It is random, so that responses from before a restart match none."""
        self._node = node
        self._route = route
        self._clock = clock
        self._requests: dict[int, _Request] = {}
        self._collecting: int | None = None  # the request that new barriers without a note join
        self._unsent: list[int] = []
        self._next_request = first_request
        self._waiting = 0
        self._route_open = False
        self.next_event_s = float("inf")  # when `poll` has something to do (monotonic seconds)
        self._stopped = False

    def __len__(self) -> int:
        return self._waiting

    def add(self, *, note: bytes, deadline_s: float, future: ReadFuture) -> int:
        """Add a read barrier and return the id of its read index request, which the next `flush` sends.

        Raises:
            NoLeader: the deadline has passed.
            NotProposed: this member stops.
            Overloaded: too many reads are waiting.
        """
        if len(note) > NOTE_BYTES_MAX:
            raise ValueError(
                f"the payload piggybacked on a read index request has {len(note)} bytes; the limit is {NOTE_BYTES_MAX}"
            )
        if self._stopped:
            raise NotProposed("this member is shutting down")
        if deadline_s <= 0:
            raise NoLeader("the deadline has passed")
        if self._waiting >= limits.FORWARDED_PER_PEER_MAX:
            raise Overloaded("reads in flight on this member")
        now_s = self._clock.monotonic_s()
        number = self._join_or_create_request(note)
        barrier = _Barrier(future, now_s, deadline_s)
        self._requests[number].barriers.append(barrier)
        self._waiting += 1
        self.next_event_s = min(self.next_event_s, barrier.ends_s)
        return number

    def drop(self, number: int, future: ReadFuture) -> None:
        """Remove a barrier whose caller no longer waits."""
        request = self._requests.get(number)
        if request is None:
            return
        kept = [barrier for barrier in request.barriers if barrier.future is not future]
        self._waiting -= len(request.barriers) - len(kept)
        request.barriers = kept
        if not kept:
            self._remove_request(number)

    def flush(self) -> None:
        """Send the collected requests, if the leader can be reached."""
        if not (self._unsent and self._route_open):
            return
        self._collecting = None
        unsent, self._unsent = self._unsent, []
        for number in unsent:
            self._send(number)

    def on_response(self, number: int, index: int | None, note_response: bytes) -> None:
        """Handle the leader's response. `index` is None if it could not confirm its leadership."""
        request = self._requests.get(number)
        if request is None or request.index is not None:
            return
        if index is None:
            request.sent = False
            request.retry_s = self._clock.monotonic_s() + limits.REJECTED_RETRY_S
            self.next_event_s = min(self.next_event_s, request.retry_s)
            return
        request.index = index
        request.note_response = note_response
        self._resolve_if_applied(number, request, self._node.applied_index)

    def on_applied(self, index: int) -> None:
        """Resolve the barriers whose read index is at most `index`, the last applied entry."""
        if self._requests:
            for number, request in list(self._requests.items()):
                self._resolve_if_applied(number, request, index)

    def on_leader_route_changed(self, *, is_open: bool) -> None:
        """Retry the requests without a response, because the leader or the connection to it changed."""
        self._route_open = is_open
        self._collecting = None
        self._unsent = []
        for number, request in self._requests.items():
            if request.index is None:
                request.sent = False
                request.retry_s = None
                self._unsent.append(number)
        self.flush()

    def poll(self, now_s: float) -> float:
        """Fail the barriers that have timed out, and retry rejected requests.

        Return when to call again (monotonic seconds).
        """
        if now_s < self.next_event_s:
            return self.next_event_s
        self.next_event_s = float("inf")
        for number, request in list(self._requests.items()):
            self._expire_or_retry(number, request, now_s)
        return self.next_event_s

    def stop(self) -> None:
        """Fail all barriers and accept no more."""
        self._stopped = True
        self.fail_all("this member is shutting down")

    def fail_all(self, why: str) -> None:
        """Fail all pending read barriers with `NoLeader(why)`."""
        for number, request in list(self._requests.items()):
            for barrier in request.barriers:
                _fail(barrier, NoLeader(why))
            self._waiting -= len(request.barriers)
            self._remove_request(number)

    def _join_or_create_request(self, note: bytes) -> int:
        if not note and self._collecting is not None:
            return self._collecting
        number = self._next_request
        self._next_request += 1
        self._requests[number] = _Request(note)
        self._unsent.append(number)
        if not note:
            self._collecting = number
        return number

    def _send(self, number: int) -> None:
        request = self._requests.get(number)
        if request is None or request.sent or request.index is not None:
            return
        request.sent = True
        request.retry_s = None
        if not self._route.request_read_index(number, request.note, self.on_response):
            self.on_response(number, None, b"")

    def _resolve_if_applied(self, number: int, request: _Request, applied_index: int) -> None:
        if request.index is None or applied_index < request.index:
            return
        for barrier in request.barriers:
            if not barrier.future.done():
                barrier.future.set_result(request.note_response)
        self._waiting -= len(request.barriers)
        self._remove_request(number)

    def _expire_or_retry(self, number: int, request: _Request, now_s: float) -> None:
        kept = []
        for barrier in request.barriers:
            if now_s >= barrier.ends_s:
                _fail(barrier, _timeout_error(request))
                self._waiting -= 1
            else:
                kept.append(barrier)
                self.next_event_s = min(self.next_event_s, barrier.ends_s)
        request.barriers = kept
        if not kept:
            self._remove_request(number)
        elif request.retry_s is not None and now_s >= request.retry_s and self._route_open:
            self._send(number)
        elif request.retry_s is not None and self._route_open:
            self.next_event_s = min(self.next_event_s, request.retry_s)

    def _remove_request(self, number: int) -> None:
        del self._requests[number]
        if self._collecting == number:
            self._collecting = None


def _timeout_error(request: _Request) -> SyblineError:
    if request.index is None:
        return NoLeader("timed out waiting for a leader to confirm the read index")
    return Behind(f"timed out waiting for this member to apply log entry {request.index}")


def _fail(barrier: _Barrier, error: SyblineError) -> None:
    if not barrier.future.done():
        barrier.future.set_exception(error)
