"""The client's side of one consume stream: it sends acks, credit and keepalives, and tracks which acks are stored.

Here "ack" also covers nacks and rejects, which travel the same way.
"""

import asyncio
from collections import Counter, deque
from collections.abc import Callable, Mapping
from itertools import pairwise
from typing import Any, Final

from sybline import limits
from sybline.client.errors import AckError, UnavailableError
from sybline.client.publisher import Publisher
from sybline.client.status import log
from sybline.v1 import streams_pb2 as pb

# Consecutive ones without a response. A 32 MiB message on a slow link may take that long.
SILENT_KEEPALIVES_MAX: Final = 12


class ConsumeStream:
    """The flow control and the pending acks of one consume stream."""

    def __init__(
        self,
        queue: str,
        closing: asyncio.Event,
        prefetch: int,
        *,
        counts_bytes: bool,
        timeout: float,
        publisher: Publisher,
    ) -> None:
        self.queue = queue
        self.timeout = timeout  # The broker's timeout.
        self.publisher = publisher  # It sends the replies to this stream's messages.
        self._closing = closing
        self.prefetch = prefetch
        self.granted = prefetch  # Total credit granted so far.
        self._counts_bytes = counts_bytes
        self.acked_bytes = 0  # since the last request
        self._acked_messages = 0
        self.is_open = False
        self.has_delivered = False  # Whether it has delivered a message.
        self.has_groups = False  # The next message of a group waits for the ack of this one, so acks must not linger.
        self.done: list[int] = []
        self.returned: list[int] = []
        self.delays_ms: dict[int, int] = {}  # Of nacked messages.
        self.rejected: list[int] = []
        self.has_pending = asyncio.Event()
        self.is_ending = asyncio.Event()  # Set when the member will deliver no further message.
        self.is_over = False
        self.missed: int | None = None  # It is set once the queue has turned out to be of the type stream.
        self.redelivers = True  # Its unacked messages come again, except to a reader without a name.
        self.unacked = 0
        self.requests = 1  # The first request carries no acks.
        self.stored_requests = 0  # Requests whose acks are stored.
        # Requests with an ack after its lease expired, and whether all their acks were late.
        self.late: dict[int, bool] = {}
        self._late_messages = 0
        self._unconfirmed: deque[tuple[int, int]] = deque()  # Request number, and how many acks it carries.
        self._has_stored = asyncio.Event()  # Set whenever acks are stored, and at the end.
        self._keepalive: asyncio.TimerHandle | None = None
        self._is_keepalive_due = False
        self._is_answer_awaited = False  # The program waits for acks to be stored, and the member is not told yet.
        self._silent_keepalives = 0
        self._responds_to_keepalives = False  # members of 0.2.0 do not

    @property
    def unsent(self) -> int:
        """The number of acks that wait for the next request."""
        return len(self.done) + len(self.returned) + len(self.rejected)

    @property
    def unconfirmed(self) -> int:
        """The number of acks that are not known to be stored, whether sent or not."""
        return self.unsent + sum(messages for _, messages in self._unconfirmed)

    @property
    def in_progress(self) -> int:
        """The number of messages that the program has not acked yet."""
        return self.unacked - self.unsent

    async def send_acks(self, call: Any, first: pb.ConsumeRequest, pass_credit_on: Callable[[], None]) -> None:
        """Send acks, each with credit for another message, and half-close the stream once it is drained.

        When this stream delivers no further messages, `pass_credit_on` is called instead of granting credit.
        """
        self._schedule_keepalive(call)
        await call.write(first)
        while True:
            await self.has_pending.wait()
            self.has_pending.clear()
            lists, delays_ms = (self.done, self.returned, self.rejected), self.delays_ms
            self.done, self.returned, self.rejected = map(_take_duplicates, lists)
            self.delays_ms = {}
            if self.unsent:
                self.has_pending.set()
            is_keepalive, self._is_keepalive_due = self._is_keepalive_due, False
            is_awaited, self._is_answer_awaited = self._is_answer_awaited, False
            messages = sum(map(len, lists))
            self.unacked -= messages
            self._acked_messages += messages
            if self.is_ending.is_set():
                pass_credit_on()
            is_last = self._closing.is_set() or (self.is_ending.is_set() and not self.unacked)
            takes_more = not (is_last or self.is_ending.is_set())
            credit = max(0, self.prefetch - (self.granted - self._acked_messages)) if takes_more else 0
            if messages or credit or is_keepalive or is_awaited:
                self.requests += 1
                self.granted += credit
                if messages:
                    self._unconfirmed.append((self.requests, messages))
                done, returned, rejected = (_ranges(ids, delays_ms) for ids in lists)
                request = pb.ConsumeRequest(
                    credit=credit, done=done, returned=returned, rejected=rejected, keepalive=is_keepalive
                )
                request.awaits_answer = is_awaited or (self.has_groups and messages > 0)
                if self._counts_bytes:
                    request.credit_bytes, self.acked_bytes = self.acked_bytes, 0
                if delays_ms:
                    request.return_delays_ms.extend(delays_ms.get(id_, 0) for id_ in returned.ids)
                await call.write(request)
            if is_last and not self.unsent:  # Otherwise more acks came during the write.
                await call.done_writing()
                return

    def _schedule_keepalive(self, call: Any) -> None:
        self._keepalive = asyncio.get_running_loop().call_later(limits.STREAM_KEEPALIVE_S, self._keep_alive, call)

    def _keep_alive(self, call: Any) -> None:
        if self._responds_to_keepalives and self._silent_keepalives >= SILENT_KEEPALIVES_MAX:
            call.cancel()  # The member behind a proxy is gone, while the proxy still responds to HTTP/2 pings.
            return
        self._silent_keepalives += 1
        self._is_keepalive_due = True
        self.has_pending.set()
        self._schedule_keepalive(call)

    def note_response(self, response: pb.ConsumeResponse) -> None:
        """Record which acks the member has stored. It reports how many were too late, but not which."""
        self._silent_keepalives = 0
        if not response.answered:
            self._responds_to_keepalives |= not (response.ids or response.ending)
            return
        confirmed = []
        while self._unconfirmed and self._unconfirmed[0][0] <= response.answered:
            confirmed.append(self._unconfirmed.popleft())
        if (late := response.answered_too_late - self._late_messages) > 0:
            self._late_messages += late
            are_all_late = late >= sum(messages for _, messages in confirmed)
            self.late.update((request, are_all_late) for request, _ in confirmed)
            log.warning("queue %r: the lease of %d messages expired before their ack or nack", self.queue, late)
        self.stored_requests = response.answered
        self._has_stored.set()

    def end(self) -> None:
        """Mark the stream as ended, and log the redeliveries that this causes."""
        self.is_over = True
        self._has_stored.set()
        if self._keepalive is not None:
            self._keepalive.cancel()
        in_progress = 0 if self._closing.is_set() else self.in_progress  # at a close, they are requeued on purpose
        if self.redelivers and (in_progress or self.unconfirmed):
            text = "queue %r: the RPC ended with %d unacked messages and %d unconfirmed acks; expect redeliveries"
            log.warning(text, self.queue, in_progress, self.unconfirmed)

    async def wait_until_stored(self, request: int, timeout_s: float) -> None:
        """Wait until the acks of a request are stored.

        Raises:
            AckError: they came too late, or the stream ended first.
            UnavailableError: the timeout passed first.
        """
        if self.stored_requests < request:
            self._is_answer_awaited = True
            self.has_pending.set()
        try:
            async with asyncio.timeout(timeout_s):
                while self.stored_requests < request and not self.is_over:
                    self._has_stored.clear()
                    await self._has_stored.wait()
        except TimeoutError:
            text = f"no member confirmed the ack within {timeout_s:g} s; whether it is stored is unknown"
            raise UnavailableError(text, "OUTCOME_UNKNOWN", outcome_unknown=True) from None
        if request in self.late:
            raise _not_stored("a lease had expired", "LEASE_EXPIRED", is_certain=self.late[request])
        if self.stored_requests < request and self.redelivers:
            raise _not_stored("the streaming RPC ended first", "STREAM_ENDED", is_certain=request > self.requests)

    async def flush(self, timeout_s: float) -> None:
        """Wait until all acks so far are stored, or raise as `wait_until_stored` does."""
        if self.unconfirmed:
            await self.wait_until_stored(self.requests + 1 if self.unsent else self._unconfirmed[-1][0], timeout_s)


def _not_stored(why: str, reason: str, *, is_certain: bool) -> AckError:
    outcome = "the message is delivered again" if is_certain else "the message may be delivered again"
    return AckError(
        f"the ack or nack was not confirmed, because {why}: {outcome}", reason, outcome_unknown=not is_certain
    )


def _take_duplicates(ids: list[int]) -> list[int]:
    """Remove and return duplicate ids, for the next request.

    A message whose lease has expired may come twice on one stream, and members reject a request that names it twice.
    """
    if len(set(ids)) == len(ids):
        return []
    counts = Counter(ids)
    ids[:] = counts
    return list((counts - Counter(ids)).elements())


def _ranges(ids: list[int], delays_ms: Mapping[int, int]) -> pb.MessageRanges:
    """Encode message ids as ranges. Messages with different delays go into different ranges."""
    ids.sort()
    starts = [
        at
        for at, (before, number) in enumerate(pairwise(ids), 1)
        if number - before != 1 or (delays_ms and delays_ms.get(before) != delays_ms.get(number))
    ]
    bounds = (0, *starts, len(ids)) if ids else ()
    return pb.MessageRanges(
        ids=[ids[start] for start in bounds[:-1]], counts=[end - start for start, end in pairwise(bounds)]
    )
