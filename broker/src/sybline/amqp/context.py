"""State shared by all connections of a listener, and state shared within one connection."""

import asyncio
import math
from collections import Counter
from collections.abc import Awaitable, Callable, Coroutine, Mapping
from typing import Any, Protocol, cast

import structlog

from sybline import limits
from sybline.amqp.requests import RecentRequests
from sybline.amqp.wire import AmqpWire
from sybline.amqp_codec.method_codec import method_frame
from sybline.amqp_codec.methods import AmqpMethod
from sybline.delivery.vhost_counts import VhostResourceCounts
from sybline.errors import DeadlinePassed
from sybline.service.amqp_model.actor import Actor
from sybline.service.amqp_model.errors import AmqpError, Failure, ReplyCode
from sybline.service.call import Call, Context
from sybline.service.member import MemberServices
from sybline.state_machine.vhosts.names import QueueKey
from sybline.util.tasks import retrieve_exception
from sybline.util.turn_budget import ConnectionWorkQueue

log = structlog.get_logger(__name__)


class AmqpContext:
    """The member's components, and the counters of the listener."""

    def __init__(
        self,
        services: MemberServices,
        *,
        version: str,
        needs_certificate: bool,
        ack_timeout_s: float = limits.AMQP_ACK_TIMEOUT_S_DEFAULT,
    ) -> None:
        self.api_context, self.gate = services.api_context, services.gate
        self.bodies, self.directory, self.activity = services.bodies, services.directory, services.activity
        self.machine = services.api_context.machine
        self.services, self.streams = services, services.streams
        self.version = version
        self.lane = ConnectionWorkQueue()
        self.channels = VhostResourceCounts("channels", self.machine)
        self.needs_certificate = needs_certificate
        self.ack_timeout_s = ack_timeout_s or math.inf
        self.is_cut_off = False  # This member has had no leader for AMQP_LEADERLESS_S_MAX.
        self.is_leaving = False  # The member drains before its removal, which waits until its sessions have ended.
        self.is_stopping_alone = False  # The only member stops, so no other one takes the acks of its workers.
        self.errors = Counter[int]()  # Closed channels and connections, by reply code.
        self.unroutable = 0
        self.releasing: dict[bytes, asyncio.Task[None]] = {}  # By member process; see `dead_members`.
        # Callbacks of consumers for the deletion of their queue, by its key and number.
        self.queue_watchers: dict[tuple[QueueKey, int], set[Callable[[], None]]] = {}


class _PeerContext:
    """The minimal `Context` implementation that a `Call` needs for an AMQP client."""

    def __init__(self, address: str, on_done: list[Callable[[Any], None]]) -> None:
        self._address, self.add_done_callback = address, on_done.append

    def invocation_metadata(self) -> tuple[()]:
        return ()

    def time_remaining(self) -> None:
        return None

    def peer(self) -> str:
        return f"amqp:{self._address}"


class DeliveryPause(Protocol):
    """The pause of a connection while a member drains; see `pause.py`."""

    @property
    def holds_messages(self) -> bool: ...

    def withholds(self, queue: QueueKey) -> bool: ...


class Client(Actor):
    """An AMQP client: its identity, its socket, and the means to run commands on its behalf."""

    def __init__(
        self,
        context: AmqpContext,
        wire: AmqpWire,
        fail: Callable[[Failure], None],
        wait_for_stale_exclusive_lock: Callable[["Client", QueueKey], Awaitable[None]],
    ) -> None:
        """Bind the client to its socket. The callback `fail` closes the connection with an error."""
        super().__init__(context.api_context, context.gate, context.directory)
        self.context = context
        self.wire = wire
        self.fail = fail
        self._outwait_owner = wait_for_stale_exclusive_lock
        self.properties: Mapping[str, Any] = {}
        self.tasks: set[asyncio.Task[None]] = set()
        self.pause: DeliveryPause | None = None
        self.worker_token = b""  # That of its session, if it is a worker that resumes (T-16).
        self.has_returned = False  # It has connected to a stopping member, because it reaches no other.
        self.resume_grace_s = 0.0  # How long its leases then outlast a reset.
        self.open_calls = 0  # See `calls.py`.
        self.requests = RecentRequests(context.api_context.clock)

    def supports(self, capability: str) -> bool:
        """Return whether the client has announced an extension."""
        capabilities = self.properties.get("capabilities")
        return isinstance(capabilities, dict) and capabilities.get(capability) is True

    def send(self, channel: int, method: AmqpMethod) -> None:
        self.wire.reply(method_frame(channel, method))

    def spawn(self, work: Coroutine[Any, Any, None]) -> "asyncio.Task[None]":
        """Run a task until the connection closes. A bug in it closes only this connection (C-9)."""
        task = asyncio.create_task(work)
        self.tasks.add(task)
        task.add_done_callback(self._on_task_done)
        return task

    def _on_task_done(self, task: "asyncio.Task[None]") -> None:
        self.tasks.discard(task)
        retrieve_exception(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            log.error("amqp_connection_failed", exc_info=error)
            self.fail(AmqpError(ReplyCode.INTERNAL_ERROR, "internal error of this member"))

    # --- the cluster ---
    def new_call(self, on_done: list[Callable[[Any], None]] | None = None) -> Call:
        """Return a `Call` with the default deadline. `on_done` collects what to call once its response is sent."""
        clock = self.context.api_context.clock
        peer = _PeerContext(self.wire.address, [] if on_done is None else on_done)
        call = Call(cast("Context", peer), clock, clock.monotonic_s())
        call.caller, call.login = self.login, self.machine().login_of(self.login.consumer)
        return call

    async def wait_for_stale_exclusive_lock(self, queue: QueueKey) -> None:
        await self._outwait_owner(self, queue)


async def wait_for_commit_result(outcome: "asyncio.Future[Any]") -> None:
    """Wait for a result that depends on a commit.

    Raises:
        DeadlinePassed: the result did not arrive within the maximum call deadline.
    """
    if not outcome.done():
        await asyncio.wait((outcome,), timeout=limits.CALL_DEADLINE_S_MAX)
        if not outcome.done():
            raise DeadlinePassed
