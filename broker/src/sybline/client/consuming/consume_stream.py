"""The client's side of one consume RPC: it sends acks, credit and keepalives, and tracks which acks are committed.

In this module, "stream" means that streaming RPC, not a stream queue, and "ack" also covers nacks and rejects.

When an RPC breaks, its state is kept until the consumer resumes on a new RPC, which takes over the unacked messages.
`find_owning_stream` finds the RPC that a message now belongs to.
"""

import asyncio
import math
from collections import Counter, deque
from collections.abc import Callable
from typing import Any, Final

from sybline import limits
from sybline.client.connections.status import log
from sybline.client.consuming.cancel_notices import CancelNotices
from sybline.client.consuming.error_texts import add_error_texts
from sybline.client.consuming.holdings import Acks, NackedOffsets, encode_id_ranges
from sybline.client.errors import AckError, UnavailableError
from sybline.client.order import Destinations
from sybline.client.publishing.publisher import Publisher
from sybline.v1 import streams_pb2 as pb

# Consecutive ones without a response. A 32 MiB message on a slow link may take that long.
SILENT_KEEPALIVES_MAX: Final = 12
# A consumer with messages leaves a member that is this late with a response, while their leases have time left.
KEEPALIVE_RESPONSE_S: Final = 3.0
# An idle consumer has no lease to lose, so it skips this many keepalives in a row. Pings still find a dead member.
SKIPPED_KEEPALIVES_MAX: Final = 5
# A skipped interval is this share of the usual one, so that the next keepalive precedes a third ping and 30 s.
_SKIPPED_INTERVAL: Final = 0.9
_ATTEMPTS_MAX: Final = 32_767  # Of the wire contract.
_FIRST_ACKS: Final = 2  # The request that repeats the acks of the stream before.


class ConsumeStream:
    """The flow control and the pending acks of one consume RPC."""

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
        self.order = publisher._order
        self.acks_affect_publishes = self._acks_affect_other_keys = False  # As the last response has reported.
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
        self.errors: dict[int, str] = {}  # By message id.
        self.sends_exceptions = True  # The exception of a handler or a block becomes the error text of its nack.
        self.has_pending = asyncio.Event()
        self.is_ending = asyncio.Event()  # Set when the member will deliver no further message.
        self.is_over = False
        self.missed: int | None = None  # It is set once the queue has turned out to be of the type stream.
        self.redelivers = True  # Its unacked messages come again, except to a reader without a name.
        self.is_queue_deleted = False  # So are its messages, and their acks have nothing left to do.
        self.cancels = CancelNotices()  # All streams of a consumer share one.
        self.unacked = 0
        self.requests = 1  # The first request carries no acks.
        self.stored_requests = 0  # Requests whose acks are stored.
        # Requests with an ack after its lease expired, and whether all their acks were late.
        self.late: dict[int, bool] = {}
        self._late_messages = 0
        self._unconfirmed: deque[Acks] = deque()
        self._has_stored = asyncio.Event()  # Set whenever acks are stored, and at the end.
        self._keepalive: asyncio.TimerHandle | None = None
        self._is_keepalive_due = False
        self._awaited = 0  # The last request that the program has waited for.
        self._is_answer_awaited = False  # The program waits for acks to be stored, and the member is not told yet.
        self._silent_keepalives = self._responses = 0
        self._skipped_keepalives = 0
        self.on_skip: Callable[[], None] | None = None  # Called for a skipped keepalive. Without it, none is skipped.
        self.on_silence: Callable[[], None] | None = None  # Called when the response to a keepalive is late.
        # Resuming:
        self.session = b""  # It is empty if the stream cannot be resumed.
        self.held: set[int] = set()  # The messages whose acks are not sent yet.
        # The effective consumer timeout, and when the program last got a message within that.
        self.lease_s, self.timely_start_s = math.inf, -math.inf
        self.max_attempts = 1.0  # Until a response reports the limit, any attempt may be the last.
        self.redelivered: dict[int, int] = {}  # The latest delivery count of messages that came again while held.
        self.skipped = 0  # Prefetched messages that the program never got.
        self.ends_for_skips = False  # Only they have caused its resume.
        self.on_expired: Callable[[float], None] | None = None  # Called with `lease_s` if skipping uses up attempts.
        self.failures: NackedOffsets | None = None  # Those of a named reader.
        self.is_suspended = False  # Its RPC has ended, and it is not known yet which messages it keeps.
        self.is_paused = False  # It sends nothing while a resume is in flight.
        self.successor: ConsumeStream | None = None
        self._moved: dict[int, int] = {}  # The messages that the successor has, each with the request of its ack, or 0.
        self._inherited: set[int] = set()  # The messages of earlier streams that the program has not acked.
        self._attempts = 0
        self._is_replaced = False

    @property
    def unsent(self) -> int:
        """The number of acks that are buffered for the next request."""
        return len(self.done) + len(self.returned) + len(self.rejected)

    @property
    def unconfirmed(self) -> int:
        """The number of acks that are not known to be stored, whether sent or not."""
        return self.unsent + sum(each.messages - each.settled for each in self._unconfirmed)

    @property
    def in_progress(self) -> int:
        """The number of messages that the program has not acked yet."""
        return max(0, self.unacked - self.unsent - self.skipped)

    async def send_acks(self, call: Any, first: pb.ConsumeRequest, pass_credit_on: Callable[[], None]) -> None:
        """Run the RPC's writer: send acks and replenish credit, and half-close the RPC after the final ack.

        Once the member has stopped delivering on this RPC, acks grant no credit here. `pass_credit_on` is called
        instead, to give the freed prefetch to the replacement RPC.
        """
        self._schedule_keepalive(call)
        await call.write(first)
        while True:
            await self.has_pending.wait()
            self.has_pending.clear()
            if self.is_paused:
                continue
            lists, delays_ms, errors = (self.done, self.returned, self.rejected), self.delays_ms, self.errors
            self.done, self.returned, self.rejected = map(_pop_duplicate_ids, lists)
            self.delays_ms, self.errors = {}, {}
            if self.unsent:
                self.has_pending.set()
            is_keepalive, self._is_keepalive_due = self._is_keepalive_due, False
            is_awaited, self._is_answer_awaited = self._is_answer_awaited, False
            messages = sum(map(len, lists))
            self.unacked -= messages
            self._acked_messages += messages
            if self.is_ending.is_set():
                pass_credit_on()
            is_last = self._closing.is_set() or self._is_replaced or (self.is_ending.is_set() and not self.unacked)
            takes_more = not (is_last or self.is_ending.is_set())
            credit = max(0, self.prefetch - (self.granted - self._acked_messages)) if takes_more else 0
            if messages or credit or is_keepalive or is_awaited:
                self.requests += 1
                self.granted += credit
                if messages:
                    self._record_sent_acks(Acks(self.requests, lists, delays_ms, errors))
                request = _encode_acks(lists, delays_ms, errors, credit=credit, keepalive=is_keepalive)
                request.awaits_answer = is_awaited or (self.has_groups and messages > 0)
                if self._counts_bytes:
                    request.credit_bytes, self.acked_bytes = self.acked_bytes, 0
                await call.write(request)
            if is_last and not self.unsent:  # Otherwise more acks came during the write.
                await call.done_writing()
                return

    def _record_sent_acks(self, acks: Acks) -> None:
        self._unconfirmed.append(acks)
        self.held.difference_update(*acks.lists)
        if self.failures is not None:
            self.failures.record_acks_and_nacks(acks)

    # --- resuming ---
    def begin_resume(self, next_offset: int) -> pb.Resume:
        """Return the request that lets a new RPC take over the unacked messages. No acks are sent until `unpause`."""
        self.is_paused = True
        self._attempts = self._attempts % _ATTEMPTS_MAX + 1
        resume = pb.Resume(session=self.session, attempt=self._attempts)
        if self.failures is None:
            held = self.held.union(*(ids for each in self._unconfirmed for ids in each.lists))
        else:
            held, resume.next_offset = self.held, next_offset
            resume.failed.extend(self.failures.to_proto())
        resume.held.CopyFrom(encode_id_ranges(list(held), {}))
        return resume

    def unpause(self) -> None:
        """Start sending acks again after `begin_resume`, once the reconnect attempt has finished."""
        self.is_paused = False
        self.has_pending.set()

    def transfer_to(self, successor: "ConsumeStream", kept: set[int], gone: set[int]) -> None:
        """Transfer the messages that are still leased (`kept`), and their unconfirmed acks, to the replacement RPC.

        A sent ack of a message that is `gone`, or a nack of one that is not kept, has no effect left to wait for.
        """
        for acks in self._unconfirmed:
            done, returned, rejected = acks.lists
            acks.settled = sum(id_ in gone and id_ not in kept for id_ in (*done, *rejected))
            acks.settled += sum(id_ not in kept for id_ in returned)
        if self.failures is not None:  # The resume itself has stored the acks that were sent.
            self.failures.retain_only(kept)
            successor.failures, self.stored_requests = self.failures, self.requests
            self._unconfirmed.clear()
        moved = dict.fromkeys(kept & self.held, 0)
        self.unacked -= len(moved)
        unsent = Acks(self.requests + 1, (self.done, self.returned, self.rejected), self.delays_ms, self.errors)
        for acks in (unsent, *reversed(self._unconfirmed)):
            for ids, into in zip(acks.lists, (successor.done, successor.returned, successor.rejected), strict=True):
                # A message that came again after a nack is leased for its later delivery.
                again = [id_ for id_ in ids if id_ in kept and (acks is unsent or id_ not in moved)]
                into.extend(again)
                moved.update(dict.fromkeys(again, acks.request))
                successor.delays_ms.update({id_: acks.delays_ms[id_] for id_ in again if id_ in acks.delays_ms})
                successor.errors.update({id_: acks.errors[id_] for id_ in again if id_ in acks.errors})
                acks.messages -= len(again)
        self.done, self.returned, self.rejected = ([id_ for id_ in ids if id_ not in kept] for ids in unsent.lists)
        successor.held, successor._inherited = set(moved), {id_ for id_, request in moved.items() if not request}
        successor.unacked = successor.granted = len(successor._inherited) + successor.unsent
        if self.failures is None and len(moved) < len(kept):  # A silent member has delivered a nacked one again.
            successor.is_ending.set()  # The next resume requeues it.
        successor.has_groups, successor.max_attempts = self.has_groups, self.max_attempts
        successor.timely_start_s = self.timely_start_s
        successor.redelivered = {id_: count for id_, count in self.redelivered.items() if id_ in kept}
        self._moved, self.successor = moved, successor
        self._notify_progress()

    def find_owning_stream(self, id_: int, request: int) -> "tuple[ConsumeStream, int]":
        """Find the RPC that owns a message after any reconnects. Any thread may call this.

        Return its ConsumeStream, and the sequence number of its request that carries the ack (0 if not acked yet).
        """
        stream = self
        while stream.successor is not None and stream._moved.get(id_) == request:
            stream, request = stream.successor, request and _FIRST_ACKS
        return stream, request

    def prepare_ack_after_reconnect(self, id_: int, body_bytes: int) -> "ConsumeStream":
        """Return the RPC on which a message must be acked after a reconnect, and adjust that RPC's credit."""
        stream, _ = self.find_owning_stream(id_, 0)
        if stream is not self:
            stream.acked_bytes -= body_bytes  # The message has used none of its credit.
            if id_ not in stream._inherited:  # It was delivered twice, and was counted once.
                stream.unacked, stream.granted = stream.unacked + 1, stream.granted + 1
            stream._inherited.discard(id_)
        return stream

    def discard_expired(self, id_: int, deliveries: int) -> None:
        """Forget a prefetched message whose lease has ended, and resume, which frees its credit.

        A nack would free that too, but could count as a failed attempt of the message's next delivery.
        """
        self.skipped += 1
        if self.redelivered.get(id_, 0) <= deliveries:
            self.held.discard(id_)
        if not (self.is_over or self.is_ending.is_set()):
            log.warning(
                "queue %r: skipping prefetched messages whose leases have ended; lower the prefetch", self.queue
            )
            self.is_ending.set()
            self.ends_for_skips = True
            if self.on_expired is not None and self.max_attempts < math.inf:
                self.on_expired(self.lease_s)

    def close(self) -> None:
        """Half-close this RPC after it was replaced. Messages that were not transferred lose their leases."""
        self._is_replaced = True
        self.unpause()

    def suspend(self) -> None:
        """Record that the RPC has ended, and keep the stream's state so that a new RPC can resume it."""
        self.is_suspended = True
        if self._keepalive is not None:
            self._keepalive.cancel()

    # --- responses ---
    @property
    def has_skipped_keepalives(self) -> bool:
        """Whether the RPC has been quiet for so long that a proxy may take it for idle."""
        return self._skipped_keepalives > 1

    def _schedule_keepalive(self, call: Any) -> None:
        delay_s = limits.STREAM_KEEPALIVE_S * (_SKIPPED_INTERVAL if self._skipped_keepalives else 1)
        self._keepalive = asyncio.get_running_loop().call_later(delay_s, self._keep_alive, call)

    def _keep_alive(self, call: Any) -> None:
        is_idle = not (self.held or self._unconfirmed or self._silent_keepalives)
        if is_idle and self.on_skip is not None and self._skipped_keepalives < SKIPPED_KEEPALIVES_MAX:
            self._skipped_keepalives += 1
            self.on_skip()
            self._schedule_keepalive(call)
            return
        self._skipped_keepalives = 0
        if self._silent_keepalives >= SILENT_KEEPALIVES_MAX:
            call.cancel()  # The member behind a proxy is gone, while the proxy still responds to HTTP/2 pings.
            return
        self._silent_keepalives += 1
        self._is_keepalive_due = True
        self.has_pending.set()
        self._schedule_keepalive(call)
        if (self.held or self._unconfirmed) and self.session and self.failures is None:
            asyncio.get_running_loop().call_later(KEEPALIVE_RESPONSE_S, self._check_keepalive_response, self._responses)

    def _check_keepalive_response(self, responses: int) -> None:
        if self._responses == responses and self.on_silence is not None and not self.is_ending.is_set():
            self.on_silence()

    def note_response(self, response: pb.ConsumeResponse) -> None:
        """Record which acks the member has committed.

        The response says how many acks arrived after their lease expired, but not which ones.
        """
        self._silent_keepalives = 0
        self._responses += 1
        for notice in response.cancelled:
            self.cancels.add(notice)
        self.acks_affect_publishes = response.acks_affect_publishes
        self._acks_affect_other_keys = response.acks_affect_other_keys
        if response.consumer_timeout_ms:  # An earlier limit still holds for the messages that came with it.
            earlier = self.max_attempts if self.lease_s < math.inf else math.inf
            self.max_attempts = min(earlier, response.max_attempts or math.inf)
        self.lease_s = response.consumer_timeout_ms / 1000 or math.inf
        if not response.answered:
            return
        confirmed = []
        while self._unconfirmed and self._unconfirmed[0].request <= response.answered:
            confirmed.append(self._unconfirmed.popleft())
        if (late := response.answered_too_late - self._late_messages) > 0:
            self._late_messages += late
            are_all_late = late >= sum(each.messages for each in confirmed)
            self.late.update((each.request, are_all_late) for each in confirmed)
            log.warning("queue %r: the lease of %d messages expired before their ack or nack", self.queue, late)
        self.stored_requests = max(self.stored_requests, response.answered)
        self._notify_progress()

    def end(self) -> None:
        """Mark the stream as ended, and log a warning if messages will be redelivered as a result."""
        self.is_over, self.is_suspended = True, False
        self._notify_progress()
        if self._keepalive is not None:
            self._keepalive.cancel()
        in_progress = 0 if self._closing.is_set() else self.in_progress  # at a close, they are requeued on purpose
        if self.redelivers and not self.is_queue_deleted and (in_progress or self.unconfirmed):
            text = "queue %r: the RPC ended with %d unacked messages and %d unconfirmed acks; expect redeliveries"
            log.warning(text, self.queue, in_progress, self.unconfirmed)

    async def wait_until_stored(self, id_: int, request: int, timeout_s: float) -> None:
        """Wait until the ack of a message is stored, on this RPC or on its replacement.

        Raises:
            AckError: the lease had expired, or the stream ended first.
            UnavailableError: the timeout passed first.
        """
        stream, request = self.find_owning_stream(id_, request)
        try:
            async with asyncio.timeout(timeout_s):
                while stream.stored_requests < request and not stream.is_over:
                    await stream.wait_for_confirm(request)
                    stream, request = stream.find_owning_stream(id_, request)
        except TimeoutError:
            if stream.is_suspended:
                raise _unconfirmed_ack_error(
                    "the streaming RPC ended first", "STREAM_ENDED", is_certain=False
                ) from None
            text = f"no member confirmed the ack within {timeout_s:g} s; whether it is stored is unknown"
            raise UnavailableError(text, "OUTCOME_UNKNOWN", outcome_unknown=True) from None
        if request in stream.late:
            raise _unconfirmed_ack_error("a lease had expired", "LEASE_EXPIRED", is_certain=stream.late[request])
        if stream.stored_requests < request and stream.redelivers and not stream.is_queue_deleted:
            raise _unconfirmed_ack_error(
                "the streaming RPC ended first", "STREAM_ENDED", is_certain=request > stream.requests
            )

    async def wait_for_confirm(self, request: int) -> None:
        """Request confirmation of sent acks, and wait until any confirm arrives or the RPC is replaced or ends."""
        self._request_confirm(request)
        self._has_stored.clear()
        await self._has_stored.wait()

    def _request_confirm(self, request: int) -> None:
        if request > self._awaited:
            self._awaited, self._is_answer_awaited = request, True
            self.has_pending.set()

    def _notify_progress(self) -> None:
        self._has_stored.set()
        self.order.on_progress()

    def affects(self, destinations: Destinations) -> bool:
        """Return whether a publish to these destinations may see this RPC's acks. Any exchange may lead here."""
        return self._acks_affect_other_keys or self.queue in destinations or tuple in map(type, destinations)

    def poll_ack(self, id_: int, request: int, *, hurries: bool) -> bool:
        """Return whether an ack is stored or has failed, on this RPC or on its replacement; see `OrderedAck`."""
        stream, request = self.find_owning_stream(id_, request)
        is_over = stream.stored_requests >= request or stream.is_over
        if hurries and not is_over:
            stream._request_confirm(request)
        return is_over

    async def flush(self) -> None:
        """Wait until all acks so far are stored or have failed. The caller sets a timeout."""
        request = self.requests + 1 if self.unsent else self.requests
        while self.unconfirmed and self.stored_requests < request and not self.is_over:
            await self.wait_for_confirm(request)
        if self.successor is not None:
            await self.successor.flush()


def _encode_acks(
    lists: tuple[list[int], ...], delays_ms: dict[int, int], errors: dict[int, str], **fields: Any
) -> pb.ConsumeRequest:
    """Return a request with the acks, the nacks and the rejects in `lists`, and further fields."""
    details = {id_: (delays_ms.get(id_), errors.get(id_)) for id_ in (*delays_ms, *errors)} if errors else delays_ms
    done, returned, rejected = (encode_id_ranges(ids, details) for ids in lists)
    request = pb.ConsumeRequest(done=done, returned=returned, rejected=rejected, **fields)
    if delays_ms:
        request.return_delays_ms.extend(delays_ms.get(id_, 0) for id_ in returned.ids)
    if errors:
        add_error_texts(request, errors)
    return request


def _unconfirmed_ack_error(why: str, reason: str, *, is_certain: bool) -> AckError:
    outcome = "the message is delivered again" if is_certain else "the message may be delivered again"
    return AckError(
        f"the ack or nack was not confirmed, because {why}: {outcome}", reason, outcome_unknown=not is_certain
    )


def _pop_duplicate_ids(ids: list[int]) -> list[int]:
    """Remove repeated ids from `ids` and return them, so that they can be sent in the next request.

    A message whose lease has expired may come twice on one stream, and members reject a request that names it twice.
    """
    if len(set(ids)) == len(ids):
        return []
    counts = Counter(ids)
    ids[:] = counts
    return list((counts - Counter(ids)).elements())
