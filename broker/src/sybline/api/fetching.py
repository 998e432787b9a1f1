"""Leases messages for the unary calls that fetch: GetMessages and FetchMessages.

An empty fetch writes nothing to the log (Q-8). The leader confirms that nothing is ready, and learns which session is
polling (N-6). The call may then long-poll locally, which needs no quorum round trip (L-9). If the client disconnects
before the response, the messages are requeued (L-2).
"""

import asyncio
import sys
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress

from msgspec import structs

from sybline import limits
from sybline.delivery.bodies import MemoryRequest
from sybline.delivery.fetch import Fetch
from sybline.delivery.in_flight import LARGE_BYTES, ByteSemaphore, MemoryHolder, body_bytes_of
from sybline.delivery.polls import PollReportThrottle, encode_poll_note
from sybline.delivery.rows import Rows
from sybline.errors import DeadlinePassed, NotApplied, Overloaded, SyblineError
from sybline.service.call import REPEATED_KEY, WAIT_KEY, Call, HttpContext
from sybline.service.error_mapping import queue_not_found, rejection_error
from sybline.service.member import MemberServices
from sybline.service.validation import read_flag, read_wait_ms
from sybline.state_machine.commands import Caller, LeaseMessages
from sybline.state_machine.permissions.messages import Consume
from sybline.state_machine.replies import Delivery, Rejected
from sybline.state_machine.vhosts.names import QueueKey

_NOTHING = b""  # A response without messages, encoded.
_POLL_REPORT_S = 5.0  # A long poll is reported this often, before the leader forgets it (N-6).
_WITHHELD_S = 0.25  # The retry interval while the ready messages are withheld from this consumer.


class Fetcher:
    """Leases and delivers messages for one unary fetch RPC."""

    def __init__(self, services: MemberServices, encode: Callable[[Rows], bytes], *, lease_bytes: int) -> None:
        """`encode` serializes messages. A response has up to `lease_bytes` of bodies, or one larger message."""
        api_context, gate = services.api_context, services.gate
        self._log = api_context.log
        self._machine = api_context.machine
        self._holder = api_context.memory_holder
        self._polls = api_context.polls
        self._lease_ms = api_context.settings.lease_ms
        self._gate = gate
        self._multiplexer = gate.multiplexer
        self._reports = PollReportThrottle(api_context.clock)
        self._bodies = services.bodies
        self._encode = encode
        self._lease_bytes = lease_bytes
        self._long_calls = services.long_calls
        self._directory = services.directory
        # It counts responses, not bytes.
        self._unread = ByteSemaphore("large responses", sys.maxsize, per_session=limits.LARGE_ANSWERS_PER_SESSION_MAX)

    async def fetch(self, call: Call, queue: str, amount: int) -> bytes:
        """Lease up to `amount` ready messages. A retried call first gets the session's unacked messages again."""
        is_repeated = read_flag(call.headers, REPEATED_KEY)
        wait_ms = read_wait_ms(call.headers.get(WAIT_KEY, "0"))
        caller, key = call.caller, call.caller.queue_key(queue)
        await self._gate.authorize_operation(call, Consume(queue))
        has_work = self._can_lease_or_renew(queue, caller, is_repeated=is_repeated)
        note = b"" if has_work is None else self._record_poll(queue, caller)
        if has_work is not None:
            self._directory.record_poll(call, key, amount)
        response = _NOTHING
        if (has_work and not note) or await self._catch_up_and_check_leasable(
            call, queue, note, is_repeated=is_repeated
        ):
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
        with self._long_calls.track_call(call.caller, wake.set):
            while not self._long_calls.has_ended and (left_s := ends_s - now_s()) > 0:
                has_work = self._can_lease_or_renew(queue, call.caller, is_repeated=False)
                if has_work is None:
                    raise queue_not_found(queue)
                if has_work:
                    if response := await self._lease(call, queue, amount, is_repeated=False):
                        return response
                    if self._machine().is_held_by_suspects(call.caller.queue_key(queue), call.caller.consumer):
                        await asyncio.sleep(_WITHHELD_S)
                elif self._machine().ready_messages(key := call.caller.queue_key(queue)) and self._flow_allows_delivery(
                    key
                ):
                    await asyncio.sleep(_WITHHELD_S)  # They are withheld from this consumer (N-6).
                else:
                    wake.clear()
                    within_s = min(left_s, self._poll_report_interval_s(call.caller.queue_key(queue)))
                    if response := await self._wait_for_message(call, queue, amount, wake, within_s):
                        return response
                    if not wake.is_set() and (note := self._record_poll(queue, call.caller)):
                        with suppress(SyblineError):  # Without a leader, the client's next call fails.
                            await self._gate.catch_up(call, note=note)
        return _NOTHING

    def _flow_allows_delivery(self, queue: QueueKey) -> bool:
        """Return whether the queue's flow control and a memory alarm allow a delivery now."""
        if not self._multiplexer.windows.allowance(queue):
            return False
        return self._machine().allowed_deliveries(queue, self._log.now_ms()).messages > 0

    def _poll_report_interval_s(self, queue: QueueKey) -> float:
        """Return how often a long poll reports to the leader, so that a queue in use does not expire (F-10)."""
        expires_s = self._machine().queue_options(queue).expires_ms / 1000
        return min(expires_s / 2, _POLL_REPORT_S) if expires_s else _POLL_REPORT_S

    async def _wait_for_message(
        self, call: Call, queue: str, amount: int, wake: asyncio.Event, within_s: float
    ) -> bytes:
        """Wait until the scheduler has leased messages or `wake` is set, and return any that were leased."""
        fetch = Fetch(self._multiplexer, self._build_lease(call, queue, amount))
        try:
            await fetch.wait(wake, within_s)
        except asyncio.CancelledError:
            fetch.abandon()
            raise
        if fetch.has_asked:
            with suppress(NotApplied):  # The messages are then leased once they are ready.
                return await self._deliver(call, queue, fetch, is_repeated=False)
        return _NOTHING

    def _build_lease(self, call: Call, queue: str, amount: int, *, repeats: bool = False) -> LeaseMessages:
        lease_ms = self._machine().fetch_lease_ms(call.caller.queue_key(queue), self._lease_ms())
        if not repeats:
            amount = min(amount, max(1, self._multiplexer.windows.allowance(call.caller.queue_key(queue))))
        return LeaseMessages(call.caller, queue, amount, self._lease_bytes, lease_ms, repeats)

    def _lease(self, call: Call, queue: str, amount: int, *, is_repeated: bool) -> Awaitable[bytes]:
        """Lease the ready messages, and return the encoded response."""
        fetch = Fetch(self._multiplexer, self._build_lease(call, queue, amount, repeats=is_repeated))
        fetch.submit(call.remaining_s())
        return self._deliver(call, queue, fetch, is_repeated=is_repeated)

    async def _deliver(self, call: Call, queue: str, fetch: Fetch, *, is_repeated: bool) -> bytes:
        """Encode the messages of a lease. Requeue them if the response does not reach the client."""
        # After a retry, the client may already be processing some of these messages.
        requeues = not is_repeated
        try:
            deliveries = await fetch.result()
            if isinstance(deliveries, Rejected):
                raise rejection_error(deliveries)
            rows = self._bodies.read_now(call.caller.queue_key(queue), deliveries)
            response = await self._reserve_and_read(call, queue, deliveries) if rows is None else self._send(call, rows)
            if len(response) > limits.MESSAGE_BYTES_MAX:
                response, left_out = await self._shrink_response_to_limit(call, queue, deliveries, response)
                fetch.requeue(left_out if requeues else ())
        except asyncio.CancelledError, SyblineError:
            if requeues:
                fetch.abandon()
            raise
        if requeues and isinstance(call.context, HttpContext):
            call.context.on_undelivered.append(fetch.abandon)
        return response

    async def _reserve_and_read(self, call: Call, queue: str, deliveries: Sequence[Delivery]) -> bytes:
        """Reserve memory and read the message bodies.

        A session may leave only a few large responses unread (Z-7). Its next fetch then waits.
        """
        if body_bytes_of(deliveries) > LARGE_BYTES:
            try:
                call.on_done(
                    (
                        await self._unread.reserve(MemoryHolder(call.caller.consumer), 1, within_s=call.remaining_s())
                    ).release
                )
            except Overloaded as error:
                raise DeadlinePassed(
                    "timed out waiting for the client to read this session's earlier responses"
                ) from error
        return await self._read_and_encode(
            call, queue, deliveries, MemoryRequest(self._holder(call.caller), call.wait_s(), call.on_done)
        )

    async def _read_and_encode(
        self, call: Call, queue: str, deliveries: Sequence[Delivery], memory: MemoryRequest | None
    ) -> bytes:
        read = self._bodies.read(call.caller.queue_key(queue), deliveries, memory, within_s=call.remaining_s())
        return b"".join([self._send(call, rows) async for rows in read])

    def _send(self, call: Call, rows: Rows) -> bytes:
        self._multiplexer.on_sent(call.caller.queue_key(rows.queue), call.caller, rows)
        return self._encode(rows)

    async def _shrink_response_to_limit(
        self, call: Call, queue: str, deliveries: Sequence[Delivery], response: bytes
    ) -> tuple[bytes, list[Delivery]]:
        """Return a response within the size limit, and the messages left out.

        A lease limits only the size of the bodies, so AMQP headers can make the response too large.
        """
        singles = [
            structs.replace(each, position=each.position + number, count=1)
            for each in deliveries
            for number in range(each.count)
        ]
        kept = len(singles)
        while len(response) > limits.MESSAGE_BYTES_MAX and kept > 1:
            kept //= 2
            response = await self._read_and_encode(call, queue, singles[:kept], None)
        return response, singles[kept:]

    def _record_poll(self, queue: str, caller: Caller) -> bytes:
        """Record the poll locally, and return the encoded poll report for the leader, or b"" if none is due."""
        key = caller.queue_key(queue)
        self._polls.record_poll(key, caller.consumer)
        status = self._log.status()
        if status.role == "leader":
            return b""
        if not self._reports.is_due(key, caller.consumer, status.term):
            return b""
        return encode_poll_note(key, caller.consumer)

    def _can_lease_or_renew(self, queue: str, caller: Caller, *, is_repeated: bool) -> bool | None:
        """Return whether local state has messages to lease or leases to renew, or None if the queue is unknown."""
        key = caller.queue_key(queue)
        is_held = not self._multiplexer.windows.allowance(key)
        return self._machine().has_leasable_messages(
            key, caller.consumer, self._log.now_ms(), is_repeated=is_repeated, is_held=is_held
        )

    async def _catch_up_and_check_leasable(self, call: Call, queue: str, note: bytes, *, is_repeated: bool) -> bool:
        """After a read barrier, return whether there are messages to lease or leases to renew."""
        await self._gate.catch_up(call, note=note)
        self._gate.check_permission(call, Consume(queue))
        machine, caller = self._machine(), call.caller
        has_work = self._can_lease_or_renew(queue, caller, is_repeated=is_repeated)
        if has_work is None:
            raise queue_not_found(queue)
        if (rejected := machine.check_fetch(caller.queue_key(queue))) is not None:
            raise rejection_error(rejected)
        return has_work
