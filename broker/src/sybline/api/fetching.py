"""Leases messages for the unary calls that fetch: GetMessages and FetchMessages.

An empty fetch writes nothing to the log (Q-8). The leader confirms that nothing is ready, and learns which session is
polling (N-6). The call may then long-poll locally, which needs no quorum round trip (L-9). If the client disconnects
before the response, the messages are requeued (L-2).
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import TypeAlias

from msgspec import structs

from sybline import limits
from sybline.api.slow_readers import LargeResponses
from sybline.delivery.batcher import Outcome
from sybline.delivery.in_flight import LARGE_BYTES, body_bytes_of
from sybline.delivery.multiplexer import unwrap
from sybline.delivery.polls import PollReports, poll_note
from sybline.errors import NotApplied, SyblineError
from sybline.service.call import REPEATED_KEY, WAIT_KEY, Call, HttpContext
from sybline.service.error_mapping import forbidden, queue_not_found, rejection_error
from sybline.service.member import MemberServices
from sybline.service.validation import read_flag, read_wait_ms
from sybline.state_machine.actions import Action
from sybline.state_machine.commands import Caller, Checkout, Nack, PositionRange
from sybline.state_machine.replies import CheckedOut, Delivery, Rejected

# Returns the encoded response with the messages that a call has leased from a queue.
Encode: TypeAlias = Callable[[Call, str, Sequence[Delivery]], Awaitable[bytes]]
_NOTHING = b""  # A response without messages, encoded.
_POLL_REPORT_S = 5.0  # A long poll is reported this often, before the leader forgets it (N-6).
_WITHHELD_S = 0.25  # The retry interval while the ready messages are withheld from this consumer.


class _LongPoll:
    """A fetch that waits for messages. It is a `Taker` that asks once."""

    def __init__(self, command: Checkout, wake: asyncio.Event) -> None:
        self._command = command
        self._wake = wake
        self.outcome: asyncio.Future[Outcome] | None = None  # None until it has asked.

    def ask(self, share: int, available: int) -> Checkout:
        self.outcome = asyncio.get_running_loop().create_future()
        return self._command

    def wants_more(self) -> bool:
        return False

    def on_lease(self, amount: int, outcome: Outcome) -> None:
        if self.outcome is not None:
            self.outcome.set_result(outcome)
        self._wake.set()


class Fetcher:
    """Serves the consumers that poll with one method."""

    def __init__(self, services: MemberServices, encode: Encode, *, lease_bytes: int) -> None:
        """A response has at most `lease_bytes` of bodies, unless it holds a single message."""
        parts, gate = services.parts, services.gate
        self._log = parts.log
        self._machine = parts.machine
        self._polls = parts.polls
        self._lease_ms = parts.settings.lease_ms
        self._gate = gate
        self._multiplexer = gate.multiplexer
        self._reports = PollReports(parts.clock)
        self._encode = encode
        self._lease_bytes = lease_bytes
        self._long_calls = services.long_calls
        self._directory = services.directory
        self._large_responses = LargeResponses(parts.in_flight.sending)

    async def fetch(self, call: Call, queue: str, amount: int) -> bytes:
        """Lease up to `amount` ready messages. A retried call first gets those that the session already holds."""
        is_repeated = read_flag(call.headers, REPEATED_KEY)
        wait_ms = read_wait_ms(call.headers.get(WAIT_KEY, "0"))
        caller = call.caller
        await self._gate.admit(call, Action.GET_MESSAGES, (queue,))
        has_work = self._has_work(queue, caller, is_repeated=is_repeated)
        note = b"" if has_work is None else self._note_poll(queue, caller)
        if has_work is not None and self._machine().may_consume(queue, caller.user):
            self._directory.polled(call, queue, amount)
        response = _NOTHING
        if (has_work and not note) or await self._has_current_work(call, queue, note, is_repeated=is_repeated):
            response = await self._lease(call, queue, amount, is_repeated=is_repeated)
        if response or not wait_ms:
            return response
        return await self._wait_and_lease(call, queue, amount, wait_ms / 1000)

    async def _wait_and_lease(self, call: Call, queue: str, amount: int, wait_s: float) -> bytes:
        """Lease messages as soon as some are ready. Return an empty response on timeout or shutdown.

        Raises:
            CallError: too many calls wait, or the queue was deleted.
        """
        now_s, wake = asyncio.get_running_loop().time, asyncio.Event()
        ends_s = now_s() + min(wait_s, call.remaining_s() * limits.SHARE_OF_DEADLINE)
        with self._long_calls.opened(call.caller.user, wake.set):
            while not self._long_calls.has_ended and (left_s := ends_s - now_s()) > 0:
                has_work = self._has_work(queue, call.caller, is_repeated=False)
                if has_work is None:
                    raise queue_not_found(queue)
                if has_work:
                    if response := await self._lease(call, queue, amount, is_repeated=False):
                        return response
                elif self._machine().ready_messages(queue):
                    await asyncio.sleep(_WITHHELD_S)  # They are withheld from this consumer (N-6).
                else:
                    wake.clear()
                    within_s = min(left_s, self._report_interval_s(queue))
                    if response := await self._wait_for_message(call, queue, amount, wake, within_s):
                        return response
                    if not wake.is_set() and (note := self._note_poll(queue, call.caller)):
                        with suppress(SyblineError):  # Without a leader, the client's next call fails.
                            await self._gate.catch_up(call, note=note)
        return _NOTHING

    def _report_interval_s(self, queue: str) -> float:
        """Return how long a long poll may be silent. An expiring queue must learn in time that it is in use (F-10)."""
        expires_s = self._machine().queue_policy(queue).expires_ms / 1000
        return min(expires_s / 2, _POLL_REPORT_S) if expires_s else _POLL_REPORT_S

    async def _wait_for_message(
        self, call: Call, queue: str, amount: int, wake: asyncio.Event, within_s: float
    ) -> bytes:
        """Wait until the scheduler has leased messages or `wake` is set, and return any that were leased."""
        poll = _LongPoll(Checkout(call.caller, queue, amount, self._lease_bytes, self._lease_ms()), wake)
        self._multiplexer.scheduler.offer(queue, poll)
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(within_s):
                    await wake.wait()
        except asyncio.CancelledError:
            if poll.outcome is not None:
                poll.outcome.add_done_callback(partial(self._requeue, call.caller, queue))
            raise
        finally:
            self._multiplexer.scheduler.withdraw(queue, poll)
        if poll.outcome is not None:
            with suppress(NotApplied):  # The messages are then leased once they are ready.
                return await self._deliver_lease(call, queue, poll.outcome, is_repeated=False)
        return _NOTHING

    async def _lease(self, call: Call, queue: str, amount: int, *, is_repeated: bool) -> bytes:
        """Lease the ready messages, and return the encoded response."""
        caller = call.caller
        # Before that state version, every fetch is treated as a retry.
        knows_repeated = self._machine().version >= Checkout.fields_since["repeated"]
        command = Checkout(caller, queue, amount, self._lease_bytes, self._lease_ms(), is_repeated and knows_repeated)
        leasing: asyncio.Future[Outcome] = asyncio.get_running_loop().create_future()
        self._multiplexer.submit(command, leasing.set_result, call.remaining_s())
        return await self._deliver_lease(call, queue, leasing, is_repeated=is_repeated)

    async def _deliver_lease(
        self, call: Call, queue: str, leasing: "asyncio.Future[Outcome]", *, is_repeated: bool
    ) -> bytes:
        """Encode the messages of a lease. Requeue them if the response does not reach the client."""
        try:
            reply = unwrap(await asyncio.shield(leasing))
            if isinstance(reply, Rejected):
                raise rejection_error(reply)
            assert isinstance(reply, CheckedOut)
            response, left_out = await self._encode_response(call, queue, reply.deliveries)
        except (asyncio.CancelledError, SyblineError):
            if not is_repeated:  # After a retry, the client may already be processing some of these messages.
                leasing.add_done_callback(partial(self._requeue, call.caller, queue))
            raise
        if not is_repeated:
            self._requeue_deliveries(call.caller, queue, left_out)
        if not is_repeated and isinstance(call.context, HttpContext):
            call.context.on_undelivered.append(partial(self._requeue, call.caller, queue, leasing))
        return response

    async def _encode_response(
        self, call: Call, queue: str, deliveries: Sequence[Delivery]
    ) -> tuple[bytes, list[Delivery]]:
        """Return the response, and the messages that did not fit. A lease bounds only bodies, and not AMQP headers."""
        size = body_bytes_of(deliveries)
        if size > LARGE_BYTES:
            await self._large_responses.admit(call, size)
        response = await self._encode(call, queue, deliveries)
        if len(response) <= limits.MESSAGE_BYTES_MAX:
            return response, []
        singles = [
            structs.replace(each, position=each.position + number, count=1)
            for each in deliveries
            for number in range(each.count)
        ]
        kept = len(singles)
        while len(response) > limits.MESSAGE_BYTES_MAX and kept > 1:
            kept //= 2
            response = await self._encode(call, queue, singles[:kept])
        return response, singles[kept:]

    def _requeue(self, caller: Caller, queue: str, leasing: "asyncio.Future[Outcome]") -> None:
        """Requeue the messages of an undelivered response."""
        if isinstance(reply := leasing.result(), CheckedOut):
            self._requeue_deliveries(caller, queue, reply.deliveries)

    def _requeue_deliveries(self, caller: Caller, queue: str, deliveries: Sequence[Delivery]) -> None:
        """Requeue messages that the client does not get. If that fails, their leases expire."""
        if not deliveries:
            return
        if self._machine().version < Nack.fields_since["undelivered"]:
            return  # The session's next fetch returns the messages.
        ranges = sorted((each.position, each.count) for each in deliveries)
        command = Nack(caller, queue, tuple(PositionRange(*each) for each in ranges), undelivered=True)
        self._multiplexer.submit(command, lambda _outcome: None)

    def _note_poll(self, queue: str, caller: Caller) -> bytes:
        """Record the poll locally, and return the note for the leader, which is empty if no report is due."""
        self._polls.note(queue, caller.consumer)
        status = self._log.status()
        if status.role == "leader":
            return b""
        if not self._reports.is_due(queue, caller.consumer, status.term):
            return b""
        return poll_note(queue, caller.consumer)

    def _has_work(self, queue: str, caller: Caller, *, is_repeated: bool) -> bool | None:
        """Return whether the local state has something to lease or renew, or None for an unknown queue."""
        return self._machine().has_work(queue, caller.consumer, self._log.now_ms(), is_repeated=is_repeated)

    async def _has_current_work(self, call: Call, queue: str, note: bytes, *, is_repeated: bool) -> bool:
        """Return whether there is something to lease or renew, after the leader confirmed the state."""
        await self._gate.catch_up(call, note=note)
        self._gate.check(call, Action.GET_MESSAGES, (queue,))
        machine, caller = self._machine(), call.caller
        has_work = self._has_work(queue, caller, is_repeated=is_repeated)
        if has_work is None:
            raise queue_not_found(queue)
        if not machine.may_consume(queue, caller.user):
            raise forbidden(Action.GET_MESSAGES, queue)
        if (rejected := machine.check_fetch(queue)) is not None:
            raise rejection_error(rejected)
        return has_work
