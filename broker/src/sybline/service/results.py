"""Stores, reads, awaits and forgets the results of jobs, for every adapter (ADR-0081)."""

import asyncio
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import cache, partial
from typing import Final

from sybline import limits
from sybline.delivery.batcher import Outcome
from sybline.delivery.bodies import BodyReader, MemoryRequest
from sybline.delivery.multiplexer import reply_or_raise, set_outcome
from sybline.errors import Overloaded, PublishBlocked
from sybline.replication.interface import ReplicationStatus
from sybline.service.call import Call
from sybline.service.context import ApiContext
from sybline.service.error_mapping import rejection_error
from sybline.service.errors import TrustedText, call_error
from sybline.service.gate import Gate
from sybline.service.validation import check_known_fields, check_queue_name, invalid, too_large
from sybline.service.waiters import LongLivedCalls
from sybline.state_machine.commands import EnqueueRun, ForgetResults, ResultWrite, StoreResults
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.permissions.messages import PerformAction, UseAnyJobs, UseJobs
from sybline.state_machine.permissions.privileges import HAVE_SESSION
from sybline.state_machine.permissions.subject import GuardedOperation
from sybline.state_machine.replies import Delivery, Moved, Rejected, ResultsStored
from sybline.state_machine.results.rules import FoundResult, Rank
from sybline.state_machine.results.table import hash_counter, hash_key
from sybline.state_machine.vhosts.names import QueueKey
from sybline.v1 import results_pb2 as pb

_RANKS: Final = {"running": Rank.RUNNING, "failed": Rank.FAILED, "succeeded": Rank.SUCCEEDED, "": Rank.SUCCEEDED}
_LABEL_BYTES_MAX: Final = 255
_RESPONSE_BYTES: Final = limits.MIB  # A larger value is the only one of its response.
_NO_QUEUE: Final = QueueKey("")


class _Waiter:
    """A call that waits, and the hashes that were stored since it has last looked."""

    def __init__(self, hashes: Iterable[bytes]) -> None:
        self.changed, self.woken = set(hashes), asyncio.Event()


class ResultOperations:
    """The handlers of the methods for results. Each returns an encoded response."""

    def __init__(self, api_context: ApiContext, gate: Gate, bodies: BodyReader, long_calls: LongLivedCalls) -> None:
        self._context, self._gate, self._bodies, self._long_calls = api_context, gate, bodies, long_calls
        self._machine, self._log = api_context.machine, api_context.log
        self._waiters: dict[bytes, set[_Waiter]] = {}
        self._log.on_applied(self._wake_waiters, is_awaited=lambda: bool(self._waiters))

    async def store_results(self, call: Call, request: pb.StoreResultsRequest) -> bytes:
        """Store results on a majority, also during an alarm."""
        _check_request(request, "results", request.results)
        writes = tuple([self._read_write(call, each) for each in request.results])
        for queue in dict.fromkeys(each.queue for each in writes):
            await self._gate.authorize_operation(call, UseJobs(queue), (queue,))
        if voters := self._log.voters_awaited():
            raise PublishBlocked(voters=voters)
        if self._gate.multiplexer.windows.has_alarm() and self._context.room.is_near_limit():
            raise Overloaded("memory for results")
        if quota := self._machine().find_full_result_quota(call.caller.vhost):
            text = "the results of the virtual host have reached its {}; retry when some have expired"
            raise call_error("RESOURCE_EXHAUSTED", text, TrustedText(quota), reason="LIMIT", retry_after_s=1.0)
        # A body is never empty, because it has the status.
        bodies = [
            pb.Result(
                value=each.value, status=each.status or "succeeded", state=each.state, content_type=each.content_type
            ).SerializeToString()
            for each in request.results
        ]
        runs = tuple([EnqueueRun(0, 1, len(each)) for each in bodies])
        command = StoreResults(call.caller, ("",), runs, memoryview(b"".join(bodies)), results=writes)
        outcome: asyncio.Future[Outcome] = asyncio.get_running_loop().create_future()
        self._gate.multiplexer.store_results(command, partial(set_outcome, outcome), call.remaining_s())
        if isinstance(reply := reply_or_raise(await outcome), Rejected):
            raise rejection_error(reply)
        assert isinstance(reply, ResultsStored)
        stored, counts = zip(*reply.outcomes, strict=True)
        return pb.StoreResultsResponse(stored=stored, counts=counts).SerializeToString()

    def _read_write(self, call: Call, new: pb.NewResult) -> ResultWrite:
        check_known_fields(new, "results")
        check_queue_name(new.queue, field="queue")
        if (size := len(new.value)) > self._context.body_bytes_max:
            text = "the result has {} bytes, but limits.body_bytes_max allows {}"
            raise too_large("value", text, size, self._context.body_bytes_max)
        if new.status not in _RANKS:
            raise invalid("status", "status must be running, failed or succeeded, not {}", new.status)
        if new.ttl_ms > limits.RESULT_TTL_MS_MAX:
            raise invalid("ttl_ms", "ttl_ms can be at most {}, not {}", limits.RESULT_TTL_MS_MAX, new.ttl_ms)
        if new.add and not new.counter:
            raise invalid("add", "add needs a counter")
        for field, text in (("state", new.state), ("content_type", new.content_type)):
            if len(text.encode()) > _LABEL_BYTES_MAX:
                raise invalid(field, "{} can have at most {} bytes", TrustedText(field), _LABEL_BYTES_MAX)
        vhost, ttl_ms = call.caller.vhost, new.ttl_ms or limits.RESULT_TTL_MS_DEFAULT
        counter = hash_counter(vhost, _check_key(new.counter, "counter")) if new.counter else b""
        hashed, rank = hash_key(vhost, _check_key(new.key, "key")), int(_RANKS[new.status])
        return ResultWrite(new.queue, hashed, rank, ttl_ms, new.origin, new.keep_first, counter, new.add)

    async def forget_results(self, call: Call, request: pb.ForgetResultsRequest) -> bytes:
        """Delete results and counters."""
        _check_request(request, "keys", request.keys)
        await self._gate.authorize_operation(call, UseAnyJobs())
        keys = [_check_key(each, "keys") for each in request.keys]
        hashes = tuple([hash_(call.caller.vhost, key) for key in keys for hash_ in (hash_key, hash_counter)])
        reply = await self._gate.execute(call, ForgetResults(call.caller, hashes))
        assert isinstance(reply, Moved)
        return pb.ForgetResultsResponse(forgotten=reply.count).SerializeToString()

    async def get_results(self, call: Call, request: pb.GetResultsRequest) -> bytes:
        """Return results, after a wait if the request asks for one."""
        _check_request(request, "keys", request.keys)
        keys = {hash_key(call.caller.vhost, _check_key(each, "keys")): each for each in request.keys}
        if request.queue:
            check_queue_name(request.queue, field="queue")
        await self._catch_up_and_wait(call, request, keys)
        find, response = self._finder(call, request), pb.GetResultsResponse()
        wanted: dict[str, FoundResult] = {}
        size = 0
        for hashed, key in keys.items():
            if (found := find(hashed)) is None:
                if not request.queue and self._machine().find_result(hashed, bool, self._log.now_ms()):
                    response.withheld.append(key)
            elif not request.wait_ms or _ends_wait(request, found):
                if (size := size + found.size_bytes) > _RESPONSE_BYTES and wanted:
                    response.remaining.append(key)
                else:
                    wanted[key] = found
        await self._add_results(call, response, wanted, request.value_bytes_max)
        return response.SerializeToString()

    def _finder(self, call: Call, request: pb.GetResultsRequest) -> Callable[[bytes], FoundResult | None]:
        """Return a function that looks a hash up for the caller. It must not be kept across an await."""
        machine = self._machine()

        @cache
        def may_read(queue: str) -> bool:
            return request.queue in ("", queue) and machine.decide(call.caller, _permission(request, queue)) is None

        return partial(machine.find_result, may_read=may_read, now_ms=self._log.now_ms())

    async def _add_results(
        self, call: Call, response: pb.GetResultsResponse, wanted: dict[str, FoundResult], value_bytes_max: int
    ) -> None:
        places = sorted((each.position, 1, each.size_bytes, 0, 0) for each in wanted.values() if each.position)
        memory = MemoryRequest(self._context.memory_holder(call.caller), call.wait_s(), call.on_done)
        read = self._bodies.read(_NO_QUEUE, [Delivery(*each) for each in places], memory, within_s=call.remaining_s())
        bodies = {row.position: row.bodies async for rows in read for row in rows.rows} | {0: memoryview(b"")}
        for key, found in wanted.items():
            if (body := bodies.get(found.position)) is None:  # It was replaced and compacted during the read.
                response.remaining.append(key)
                continue
            result = response.results.add(key=key, queue=found.queue, cancelled_by=found.cancelled_by)
            result.MergeFromString(bytes(body))
            result.status, result.value_bytes = found.rank.name.lower(), len(result.value)
            result.revision, result.expires_at_ms = found.position, found.expires_at_ms
            if value_bytes_max:
                result.value = result.value[:value_bytes_max]

    # --- waiting ---
    async def _catch_up_and_wait(self, call: Call, request: pb.GetResultsRequest, keys: dict[bytes, str]) -> None:
        """On the leader, the commit that ends a wait takes the place of the read barrier."""
        needed, names = _permission(request, request.queue), (request.queue,) if request.queue else ()
        if request.wait_ms and (before := self._log.status()).role == "leader":
            await self._gate.authorize_operation(call, needed, names)
            await self._wait(call, request, keys)
            if not _has_committed_since(before, self._log.status()):
                await self._gate.catch_up(call)
        else:
            await self._gate.catch_up_and_authorize(call, needed, names)
            if request.wait_ms:
                await self._wait(call, request, keys)
        self._gate.check_permission(call, needed, names)

    async def _wait(self, call: Call, request: pb.GetResultsRequest, keys: dict[bytes, str]) -> None:
        waiter, pending = _Waiter(keys), set(keys)
        wait_s = min(min(request.wait_ms, limits.FETCH_WAIT_MS_MAX) / 1000, call.wait_s())

        def is_over() -> bool:
            find, changed, waiter.changed = self._finder(call, request), waiter.changed & pending, set()
            pending.difference_update(each for each in changed if (found := find(each)) and _ends_wait(request, found))
            return not pending or (len(pending) < len(keys) and not request.wait_for_all)

        if is_over():
            return
        if self._long_calls.has_ended:
            raise Overloaded("waits on a member that is stopping")
        tracked = self._long_calls.track_call(call.caller, waiter.woken.set)
        with tracked, self._watch(waiter, keys), suppress(TimeoutError):
            async with asyncio.timeout(wait_s):
                while not (is_over() or self._long_calls.has_ended):
                    waiter.woken.clear()
                    await waiter.woken.wait()

    @contextmanager
    def _watch(self, waiter: _Waiter, hashes: Iterable[bytes]) -> Iterator[None]:
        for each in hashes:
            self._waiters.setdefault(each, set()).add(waiter)
        try:
            yield
        finally:
            for each in hashes:
                self._waiters[each].remove(waiter)
                if not self._waiters[each]:
                    del self._waiters[each]

    def _wake_waiters(self) -> None:
        if not self._waiters:
            return
        changed = self._machine().take_result_changes()
        for hashed in self._waiters if changed is None else changed:
            for waiter in self._waiters.get(hashed, ()):
                waiter.changed.add(hashed)
                waiter.woken.set()


def _has_committed_since(leader: ReplicationStatus, now: ReplicationStatus) -> bool:
    """Return whether a leader has applied a later entry of its own term. That proves all that a read barrier does."""
    return (now.term, now.leader) == (leader.term, leader.member) and now.applied_index > leader.last_index


def _permission(request: pb.GetResultsRequest, queue: str) -> GuardedOperation:
    if request.peek:
        return PerformAction(Action.PEEK_QUEUE, (queue,)) if queue else HAVE_SESSION
    return UseJobs(queue) if queue else UseAnyJobs()


def _ends_wait(request: pb.GetResultsRequest, found: FoundResult) -> bool:
    is_news = request.HasField("progress_after") and found.position > request.progress_after
    return found.rank is not Rank.RUNNING or is_news


def _check_request(
    request: pb.StoreResultsRequest | pb.GetResultsRequest | pb.ForgetResultsRequest,
    field: str,
    entries: Sequence[object],
) -> None:
    check_known_fields(request, "request")
    if not 0 < len(entries) <= limits.RESULTS_PER_CALL_MAX:
        text = "{} must have 1 to {} entries, not {}"
        raise invalid(field, text, TrustedText(field), limits.RESULTS_PER_CALL_MAX, len(entries))


def _check_key(key: str, field: str) -> str:
    if not 0 < (size := len(key.encode())) <= limits.RESULT_KEY_BYTES_MAX:
        raise invalid(field, "a key must have 1 to {} bytes, not {}", limits.RESULT_KEY_BYTES_MAX, size)
    return key
