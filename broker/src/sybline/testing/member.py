"""An in-process member: the gRPC services on an in-memory log, called directly by the client."""

import asyncio
from collections.abc import Callable
from typing import Any, Final, NoReturn, cast

import grpc

from sybline import limits
from sybline.api.admin.service import build_admin_services
from sybline.api.dispatch import Dispatcher
from sybline.api.legacy.service import build_mq_service
from sybline.api.messaging.service import StreamsService
from sybline.api.messaging.unary import build_messaging_service
from sybline.auth.passwords import PasswordHasher
from sybline.auth.tokens import hash_token, new_consumer_id
from sybline.client.connections.calls import Call, Channel
from sybline.clock import SystemClock
from sybline.delivery.dead_letter_keys import supply_routing_keys
from sybline.replication.lone_log import InMemoryLog
from sybline.service.context import InvalidSetting
from sybline.service.in_memory import FOREVER_MS, FixedSettings, build_in_memory_context
from sybline.service.member import MemberServices
from sybline.state_machine import versions
from sybline.state_machine.commands import (
    BootstrapAdmin,
    Caller,
    EndGracePeriods,
    OpenSession,
    PasswordHash,
    PutVhost,
    RaiseVersion,
    SetClock,
    Tick,
    VhostSettings,
)

USER: Final = "test"  # also the token of its session
_NO_PASSWORD: Final = PasswordHash("scrypt", b"", 2, 1, 1, b"")


class MemoryMember(Channel):
    """A single-member cluster, and the channel to it. It stops when the channel is closed."""

    def __init__(self, vhost: str = "") -> None:
        clock = SystemClock()
        self._log = log = InMemoryLog(clock)
        self._hasher = PasswordHasher(cost_n=2)
        api_context = build_in_memory_context(log, clock, self._hasher, _NoSettings())
        services = MemberServices(api_context)
        dispatcher = Dispatcher(api_context, services.gate)
        self._services = (
            build_mq_service(services, dispatcher),
            *build_admin_services(services, dispatcher),
            build_messaging_service(services, dispatcher),
            StreamsService(services, dispatcher, age_s=limits.STREAM_AGE_S_MAX),
        )
        self._calls: set[asyncio.Task[None]] = set()
        self._applied = asyncio.Event()
        log.apply(RaiseVersion(versions.KNOWN))
        log.apply(SetClock(0))  # The time of this log is the wall time.
        log.apply(BootstrapAdmin(USER, _NO_PASSWORD))
        credential = log.machine.credential(USER)
        assert credential is not None
        caller = Caller(USER, new_consumer_id())
        log.apply(OpenSession(USER, credential.epoch, hash_token(USER), caller.consumer, FOREVER_MS))
        if vhost and api_context.find_vhost(vhost) is None:
            log.apply(PutVhost(caller, vhost, VhostSettings()))
        log.on_applied(self._applied.set, is_awaited=lambda: True)
        self._tasks = [
            asyncio.create_task(each)
            for each in (self._apply_timed_changes(), supply_routing_keys(log, api_context.machine))
        ]

    async def _apply_timed_changes(self) -> None:
        """Apply timed changes when they are due, such as the end of a delay or a TTL."""
        log = self._log
        while True:
            self._applied.clear()
            if numbers := tuple(log.machine.find_grace_periods(None)):  # A test does not wait for a lowered retention.
                log.apply(EndGracePeriods(numbers, log.now_ms()))
            due_ms = log.machine.next_due_ms()
            if due_ms is not None and due_ms <= log.now_ms():
                log.apply(Tick())
                await asyncio.sleep(0)
                continue
            try:
                async with asyncio.timeout(None if due_ms is None else (due_ms - log.now_ms()) / 1000):
                    await self._applied.wait()
            except TimeoutError:
                continue

    def open_call(
        self,
        path: str,
        serialize: Callable[[Any], bytes],
        parse: Callable[[bytes], Any],
        metadata: tuple[tuple[str, str], ...],
        timeout_s: float | None,
    ) -> "MemoryCall":
        """Start an RPC by running the service's handler in a task."""
        details = cast("grpc.HandlerCallDetails", _HandlerCallDetails(path, metadata))
        handler = next(filter(None, (service.service(details) for service in self._services)))
        call = MemoryCall(serialize, parse)
        call.serving = asyncio.create_task(call.serve(handler, _CallContext(call, metadata, timeout_s)))
        self._calls.add(call.serving)
        call.serving.add_done_callback(self._calls.discard)
        return call

    async def close(self) -> None:
        """Cancel all calls and background tasks, which stops the member."""
        tasks = (*self._tasks, *self._calls)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        self._hasher.close()


class _HandlerCallDetails:
    """The call details by which gRPC finds a handler."""

    def __init__(self, method: str, invocation_metadata: tuple[tuple[str, str], ...]) -> None:
        self.method = method
        self.invocation_metadata = invocation_metadata


class MemoryCall(Call):
    """One call, between a client and a service of the same event loop."""

    def __init__(self, serialize: Callable[[Any], bytes], parse: Callable[[bytes], Any]) -> None:
        super().__init__(serialize, parse)
        self.requests: asyncio.Queue[bytes | None] = asyncio.Queue()
        self.serving: asyncio.Task[None]

    async def wait_for_connection(self) -> None:
        """Return at once: the member is in this process."""

    async def _send(self, message: bytes | None) -> None:
        if self.code is not None:
            raise asyncio.InvalidStateError("the call has ended")
        self.requests.put_nowait(message)
        await asyncio.sleep(0)

    def cancel(self) -> None:
        """Cancel the call."""
        if self.code is None:
            self.end(grpc.StatusCode.CANCELLED, "cancelled here")
            self.serving.cancel()

    async def serve(self, handler: Any, context: "_CallContext") -> None:
        """Run the service's handler for this call."""
        try:
            if handler.response_streaming:
                await handler.stream_stream(None, context)
            else:
                self.buffer_received_message(await handler.stream_unary(None, context))
            self.end(grpc.StatusCode.OK)
        except _Aborted:
            pass
        finally:
            self.end(grpc.StatusCode.UNAVAILABLE, "the test broker has stopped")
            self.requests.put_nowait(None)  # as in gRPC, a read that is under way ends with the call
            for callback in context.done_callbacks:
                callback(context)


class _Aborted(Exception):
    """Raised by `_CallContext.abort` to unwind the service's handler."""


class _CallContext:
    """The part of gRPC's context that services use."""

    def __init__(self, call: MemoryCall, metadata: tuple[tuple[str, str], ...], timeout_s: float | None) -> None:
        self._call = call
        self._metadata = metadata
        self._timeout_s = timeout_s
        self.done_callbacks: list[Callable[[Any], None]] = []

    def invocation_metadata(self) -> tuple[tuple[str, str], ...]:
        return self._metadata

    def time_remaining(self) -> float | None:
        return self._timeout_s

    def peer(self) -> str:
        return "memory:0"

    def add_done_callback(self, callback: Callable[[Any], None]) -> None:
        self.done_callbacks.append(callback)

    async def read(self) -> Any:
        request = await self._call.requests.get()
        return grpc.aio.EOF if request is None else request

    async def write(self, message: bytes) -> None:
        self._call.buffer_received_message(message)
        await asyncio.sleep(0)  # otherwise a service that always has something to send would never let others run

    async def send_initial_metadata(self, metadata: tuple[tuple[str, str], ...]) -> None:
        self._call.headers = grpc.aio.Metadata(*metadata)

    async def abort(self, code: grpc.StatusCode, details: str, trailing_metadata: Any = ()) -> NoReturn:
        self._call.trailers = grpc.aio.Metadata(*trailing_metadata)
        self._call.end(code, details)
        raise _Aborted


class _NoSettings(FixedSettings):
    """The settings of a test broker, which reject every change."""

    def normalize_value(self, name: str, text: str) -> str:
        raise InvalidSetting(f"{name}: a test broker has no settings")
