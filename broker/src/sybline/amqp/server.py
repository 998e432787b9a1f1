"""The AMQP listener: it accepts connections, bounds those that have not logged in, and closes all at shutdown."""

import asyncio
import socket
import ssl
from collections import OrderedDict
from collections.abc import Callable
from functools import partial
from typing import Final

import structlog

from sybline import limits
from sybline.amqp import dead_members
from sybline.amqp.connection import AmqpConnection
from sybline.amqp.context import AmqpContext
from sybline.amqp.draining import WorkerDrain
from sybline.amqp.majority import MajorityHold
from sybline.amqp.pause import ConnectionPause, reconnect_error, request_reconnect
from sybline.amqp.returning import ReturningWorkers, may_return
from sybline.amqp.staying import ReasonToStay, stay
from sybline.amqp.wire import enable_keepalive
from sybline.service.amqp_model.errors import AmqpError, ReplyCode
from sybline.telemetry.amqp_metrics import AmqpCounts
from sybline.tls.streams import attach_protocol
from sybline.util.acceptor import CLIENT_BACKLOG, Acceptor, listen
from sybline.util.fail_stop import end_process, supervise

log = structlog.get_logger(__name__)

_TICK_S: Final = 0.5
_LOGIN_S_MIN: Final = 2.0  # In a burst, new connections wait in the backlog until the oldest has had this long.


class AmqpServer:
    """Serves AMQP on one port."""

    def __init__(
        self, context: AmqpContext, host: str, port: int, *, capacity: int, tls: Callable[[], ssl.SSLContext] | None
    ) -> None:
        """`capacity` is the connection limit. `tls` returns the TLS context for each new connection."""
        self._context = context
        self._host = host
        self.port = port  # The actual port after `bind`.
        self._logins_max = min(limits.AMQP_LOGINS_MAX, max(1, capacity // 8))
        self._capacity = capacity
        self._tls = tls
        self._now_s = context.api_context.clock.monotonic_s
        self._listener: socket.socket | None = None
        self._acceptor: Acceptor | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._is_reopened = False  # During a drain, it admits only the workers that return.
        self._releasing: asyncio.Task[None] | None = None
        self._workers = WorkerDrain(context, self._list_connections)
        self._returning = ReturningWorkers(self._list_connections, self._workers, self._set_reopened)
        self.majority = MajorityHold(context)
        self._following: asyncio.Task[None] | None = None
        # The connections that are not open yet, oldest first, with their arrival and the task that attaches them.
        self._logging_in: OrderedDict[AmqpConnection, tuple[float, asyncio.Task[None]]] = OrderedDict()
        self._connections: set[AmqpConnection] = set()
        self._leaderless_s = 0.0
        self._deleted_queues = 0

    @property
    def is_leaving(self) -> bool:
        """Whether the member drains before its removal, so that it is not ready."""
        return self._context.is_leaving

    def bind(self) -> None:
        """Open the port. Clients wait in its backlog until `start`.

        Raises:
            OSError: the port cannot be used. The text names it.
        """
        self._listener = listen(self._host, self.port, purpose="AMQP", backlog=CLIENT_BACKLOG)
        self.port = self._listener.getsockname()[1]

    def start(self) -> None:
        """Accept connections."""
        self._admit_connections()
        self._context.api_context.log.on_applied(self._on_applied)
        self._context.activity.list_connections = self._list_connections
        self._releasing = asyncio.create_task(dead_members.release_locks_of_previous_processes(self._context))
        self._tick()

    def _admit_connections(self) -> None:
        self._start_acceptor()
        self._following = supervise(self._workers.follow_other_members(), name="AMQP drains", die=end_process)

    def _start_acceptor(self) -> None:
        assert self._listener is not None
        self._acceptor = Acceptor(
            self._listener,
            accepted=self._accept,
            failed=_log_failure,
            has_room=self._can_accept_connection,
            lane=self._context.lane,
        )

    def stop_listening(self) -> None:
        """Close the port. This is idempotent."""
        if self._acceptor is not None:
            self._acceptor.close()
        elif self._listener is not None:
            self._listener.close()

    async def wait_for_acks(
        self, within_s: float, turns: int = 1, *, is_alone: bool = False, keeps_majority: bool = False
    ) -> None:
        """Stop new deliveries, move the workers, and stay for as long as there is a reason (C-6).

        If this member `is_alone`, no worker can resume elsewhere, and those of an early turn would have nowhere to go.
        """

        async def list_reasons() -> list[ReasonToStay]:
            reasons = self._workers.list_reasons() + self._returning.list_reasons()
            # The majority comes last, so that it covers the jobs that have begun while the workers moved.
            return await self.majority.list_reasons() if keeps_majority and not reasons else reasons

        self._context.is_stopping_alone, turns = is_alone, 1 if is_alone else turns
        self._stop_admitting()
        if not within_s:
            return
        with self._returning.watch():
            async with asyncio.TaskGroup() as tasks:  # A round that waits for the leader must not delay the port.
                moving = tasks.create_task(self._workers.move_workers(within_s, turns), eager_start=True)
                if await stay(list_reasons, within_s):
                    self._workers.warn_of_timeout()
                    self.majority.warn_of_timeout()
                moving.cancel()

    def _set_reopened(self, is_open: bool) -> None:
        """Open or close the port during a drain, for the workers that cannot move."""
        if is_open == self._is_reopened:
            return
        self._is_reopened = is_open
        if not is_open:
            self._stop_admitting()
            return
        log.info("amqp_port_reopened", because="a worker has not resumed its jobs on another member")
        try:
            self.bind()
        except OSError as error:  # The member must still stop in order.
            _log_failure(error)
        else:
            self._start_acceptor()

    async def drain_on_request(self, *, unready_s: float, within_s: float, turns: int) -> None:
        """Drain before each removal of this member, and serve again if it stays. Runs until cancelled.

        The port stays open for `unready_s`, so that load balancers first notice that the member is not ready.

        Raises:
            OSError: the port cannot be opened again.
        """
        while True:
            await self._workers.wait_for_request()
            log.info("amqp_drain_requested")
            self._context.is_leaving = True
            await asyncio.sleep(unready_s)
            await self.wait_for_acks(within_s, turns)
            for connection in self._connections:
                request_reconnect(connection)
            await self._workers.wait_until_request_expires()
            self.bind()
            self._admit_connections()
            self._context.is_leaving = False
            log.info("amqp_drain_request_expired")

    def _stop_admitting(self) -> None:
        self.stop_listening()
        if self._following is not None:
            self._following.cancel()
        while self._logging_in:
            self._abort_oldest_handshake()
        for connection in self._connections:
            if not connection.client.login.consumer:  # Its session is being opened.
                request_reconnect(connection)

    async def drain(self, within_s: float) -> None:
        """Confirm the stored publishes, and ask every client to connect to another member (C-6)."""
        ended = [each.ended for each in (*self._connections, *self._logging_in)]
        self._stop_admitting()
        if self._timer is not None:
            self._timer.cancel()
        if self._releasing is not None:
            self._releasing.cancel()
        for connection in self._connections:
            request_reconnect(connection)
        if ended:
            await asyncio.wait(ended, timeout=within_s)

    def count(self) -> AmqpCounts:
        """Return the counts to export as metrics."""
        channels = sum([len(each.channels) for each in self._connections])
        paused = self._workers.count_paused_connections()
        return AmqpCounts(len(self._connections), channels, self._context.unroutable, self._context.errors, paused)

    def _list_connections(self) -> dict[bytes, AmqpConnection]:
        return {each.client.login.consumer: each for each in self._connections if each.client.login.consumer}

    # --- new connections ---
    def _can_accept_connection(self) -> bool:
        return len(self._logging_in) < self._logins_max or self._oldest_login_age_s() >= _LOGIN_S_MIN

    def _oldest_login_age_s(self) -> float:
        return (
            self._now_s() - next(iter(self._logging_in.values()))[0] - int(self._context.lane.delay_s)
        )  # Whole seconds.

    def _accept(self, accepted: socket.socket) -> None:
        if len(self._logging_in) >= self._logins_max:
            self._abort_oldest_handshake()
        connection = AmqpConnection(self._context, self._admit)
        connection.ended.add_done_callback(lambda _: self._remove_connection(connection))
        attaching = asyncio.create_task(self._attach_socket(connection, accepted))
        attaching.add_done_callback(partial(_close_if_cancelled, accepted))
        self._logging_in[connection] = self._now_s(), attaching

    async def _attach_socket(self, connection: AmqpConnection, accepted: socket.socket) -> None:
        """Attach a socket to its connection. With TLS, this includes the handshake."""
        try:
            enable_keepalive(accepted)
            tls = None if self._tls is None else self._tls()
            await attach_protocol(accepted, connection.wire, tls, self._context.lane, timeout_s=limits.AMQP_LOGIN_S_MAX)
        except OSError as error:  # The client has gone, or does not speak TLS.
            log.debug("amqp_connection_not_opened", error=repr(error))
            accepted.close()
            connection.on_lost()

    def _abort_oldest_handshake(self) -> None:
        connection, (_, attaching) = self._logging_in.popitem(last=False)
        attaching.cancel()
        connection.wire.abort()
        connection.on_lost()

    def _admit(self, connection: AmqpConnection) -> None:
        if self._is_reopened:
            if not (may_return(connection.client.properties) and self._workers.has_unmoved_worker(connection)):
                raise reconnect_error()
            connection.client.has_returned = True
            ConnectionPause(connection)  # Celery's prefork pool reports no result until its worker has reconnected.
        if len(self._connections) >= self._capacity:
            text = f"this member has reached its limit of {self._capacity} connections (amqp.max_connections)"
            raise AmqpError(ReplyCode.NOT_ALLOWED, text)
        self._logging_in.pop(connection, None)
        self._connections.add(connection)
        connection.wire.is_admitted = True

    def _remove_connection(self, connection: AmqpConnection) -> None:
        self._logging_in.pop(connection, None)
        self._connections.discard(connection)

    # --- the cluster ---
    def _tick(self) -> None:
        self._timer = asyncio.get_running_loop().call_later(_TICK_S, self._tick)
        while self._logging_in and self._oldest_login_age_s() > limits.AMQP_LOGIN_S_MAX:
            self._abort_oldest_handshake()
        has_leader = self._context.api_context.log.status().leader is not None
        self._leaderless_s = 0.0 if has_leader else self._leaderless_s + _TICK_S
        self._context.is_cut_off = self._leaderless_s >= limits.AMQP_LEADERLESS_S_MAX
        if self._leaderless_s >= limits.RESUMABLE_LEADERLESS_S_MAX:
            for connection in [each for each in self._connections if each.is_resumable]:
                request_reconnect(connection, "this member has no leader")

    def _on_applied(self) -> None:
        """Cancel the consumers of deleted queues, before a new queue of the same name could serve them."""
        machine = self._context.machine()
        if machine.deleted_queues == self._deleted_queues:
            return
        self._deleted_queues = machine.deleted_queues
        for (queue, number), watchers in self._context.queue_watchers.items():
            if machine.queue_number(queue) != number:
                for watcher in watchers:
                    asyncio.get_running_loop().call_soon(watcher)


def _close_if_cancelled(accepted: socket.socket, attaching: "asyncio.Task[None]") -> None:
    if attaching.cancelled():  # It may have been cancelled before it started.
        accepted.close()


def _log_failure(error: OSError) -> None:
    log.warning("amqp_accept_failed", error=str(error))
