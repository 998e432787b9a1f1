"""An AMQP connection: handshake, channels, heartbeats and shutdown."""

import asyncio
from collections.abc import Callable, Coroutine
from contextlib import suppress
from functools import partial
from itertools import chain
from typing import Any, Final

import structlog

from sybline import limits
from sybline.amqp import handshake
from sybline.amqp.channel import NO_METHOD, AmqpChannel, class_and_method_ids
from sybline.amqp.context import AmqpContext, Client
from sybline.amqp.grace import FORCED_CLOSE_GRACE_S, IDLE_GRACE_S, release_after_grace
from sybline.amqp.intake import InputBackpressure
from sybline.amqp.locks import wait_for_stale_exclusive_lock
from sybline.amqp.publisher import AmqpPublisher
from sybline.amqp.sender import Sender
from sybline.amqp.wire import AmqpWire
from sybline.amqp_codec import methods
from sybline.amqp_codec.extensions import NOTICES_PROPERTY, PING_CAPABILITY
from sybline.amqp_codec.frames import CHANNEL_FRAMES, HEARTBEAT, HEARTBEAT_FRAME, METHOD_FRAME
from sybline.amqp_codec.method_codec import ID_BYTES, IDS, decode_method
from sybline.delivery.batcher import Outcome
from sybline.delivery.multiplexer import set_outcome
from sybline.errors import DeadlinePassed
from sybline.service.activity import ClientDetails
from sybline.service.amqp_model.errors import (
    FAILURES,
    AmqpError,
    Failure,
    ReplyCode,
    no_leader_error,
    token_expired_error,
)
from sybline.service.error_mapping import rejection_error
from sybline.service.identity_logins import VerifiedIdentity
from sybline.state_machine.reads.accounts import Credential
from sybline.util.tasks import ignore, retrieve_exception
from sybline.util.turn_budget import UNDER_WAY

log = structlog.get_logger(__name__)

CLOSE_S: Final = 2.0  # The timeout of each step of a close that this member begins.
_LINGER_S: Final = 10.0  # A client has this long to hang up after close-ok.
_TICK_S_MAX: Final = 2.0
_CLOSE_IDS: Final = IDS[methods.ConnectionClose]
_CLOSE_OK_IDS: Final = IDS[methods.ConnectionCloseOk]


class AmqpConnection:
    """The state of one client, from its first byte until its session has ended."""

    _credential: Credential | VerifiedIdentity  # It exists after the login.
    details: ClientDetails  # So does this.

    def __init__(self, context: AmqpContext, admit: Callable[["AmqpConnection"], None]) -> None:
        """`admit` is called after a successful login, and raises AmqpError if the connection limit is reached."""
        self._context = context
        self._admit = admit
        self.wire = AmqpWire(self)
        self.client = Client(
            context, self.wire, partial(self.fail, method_ids=NO_METHOD), wait_for_stale_exclusive_lock
        )
        self.intake = InputBackpressure(self.client)
        self.publisher = AmqpPublisher(self.client, self.intake)
        self.sender = Sender(self.client)
        self.channels: dict[int, AmqpChannel] = {}
        self.ended: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._expected: type[methods.AmqpMethod] | None = None  # The next method of the handshake.
        self._tuning = handshake.TUNE
        self._is_open = False  # The handshake is complete, and neither side has begun to close.
        self._ending: asyncio.Task[None] | None = None
        self._failure: methods.ConnectionClose | None = None
        self._has_session = self._is_renewing = False
        self._closes_crossed = False  # The client has sent a close of its own, and waits for the reply.
        self._is_lingering = False  # The client has its close-ok, and gets nothing more.
        self._peer_closed = asyncio.Event()  # The client has sent close or close-ok, or has gone.
        self._touched: set[AmqpChannel] = set()  # The channels that had frames in this read.
        self._silent_s = self._idle_s = 0.0
        self._grace_s = 0.0  # How long its leases outlast it, if it is resumable.
        self._timer: asyncio.TimerHandle | None = None

    @property
    def is_open(self) -> bool:
        return self._is_open

    @property
    def is_resumable(self) -> bool:
        """Return whether its worker takes its leases over on another connection (T-16)."""
        return any(each.consumers.is_resumable for each in self.channels.values())

    # --- frames ---
    def on_protocol_header(self) -> None:
        self._expected = methods.ConnectionStartOk
        self.client.send(0, handshake.build_connection_start(self._context, has_certificate=self.wire.has_certificate))

    def on_frame(self, kind: int, number: int, payload: bytes) -> None:
        if self._is_open and (channel := self.channels.get(number)) is not None and kind in CHANNEL_FRAMES:
            self._touched.add(channel)
            channel.on_frame(kind, payload)
        elif self._ending is None:
            self.route_frame(kind, number, payload)
        elif (kind, number) == (METHOD_FRAME, 0) and payload[:ID_BYTES] in (_CLOSE_IDS, _CLOSE_OK_IDS):
            self._closes_crossed |= payload[:ID_BYTES] == _CLOSE_IDS
            self._peer_closed.set()

    def route_frame(self, kind: int, number: int, payload: bytes) -> None:
        """Dispatch a frame, new or from a closed channel's backlog, to its channel or to the connection."""
        if kind == HEARTBEAT_FRAME:
            if self._answers_pings:
                self.wire.reply(HEARTBEAT)
            return
        if kind not in CHANNEL_FRAMES:
            self.fail(AmqpError(ReplyCode.FRAME_ERROR, f"unknown frame type {kind}"), NO_METHOD)
            return
        if (channel := self.channels.get(number)) is not None:
            self._touched.add(channel)
            channel.on_frame(kind, payload)
            return
        try:
            if kind != METHOD_FRAME:
                code = ReplyCode.CHANNEL_ERROR if number else ReplyCode.UNEXPECTED_FRAME
                raise AmqpError(code, f"received a frame of type {kind} on channel {number}, which is not open")
            method = decode_method(payload)
            if number:
                self._open_channel(number, method)
            else:
                self._on_method(method)
        except FAILURES as failure:
            self.fail(failure, payload[:ID_BYTES] if kind == METHOD_FRAME else NO_METHOD)

    def on_read_end(self) -> None:
        """Flush the publishes and acks of one socket read as a batch."""
        while self._touched:
            self._touched.pop().consumers.flush()
        self.publisher.flush()
        self.intake.update()

    def defer_read_for_vhost_fairness(self, read: Callable[[], None]) -> bool:
        turns, vhost = self._context.gate.publisher.turns, self.client.login.vhost
        if must_wait := turns.has_other_active_vhost(vhost):
            turns.schedule_read(vhost, read)
        return must_wait

    def on_framing_error(self, error: AmqpError) -> None:
        self._peer_closed.set()  # Its close-ok could not be recognised.
        self.fail(error, NO_METHOD)

    def _open_channel(self, number: int, method: methods.AmqpMethod) -> None:
        if isinstance(method, methods.ChannelCloseOk) and self._has_session:
            return  # Both sides have closed the channel at once.
        if not isinstance(method, methods.ChannelOpen) or not self._has_session:
            raise AmqpError(ReplyCode.CHANNEL_ERROR, f"expected 'channel.open' on channel {number}")
        if number > self._tuning.channel_max:
            text = f"channel {number} exceeds the negotiated channel_max of {self._tuning.channel_max}"
            raise AmqpError(ReplyCode.NOT_ALLOWED, text)
        counts, vhost = self._context.channels, self.client.login.vhost
        if (rejected := counts.check_share(vhost, limits.AMQP_SHARED_CHANNELS)) is not None:
            raise AmqpError(ReplyCode.NOT_ALLOWED, rejection_error(rejected).text)
        self._context.api_context.room.admit("channels")
        counts.add(vhost, 1)
        self.channels[number] = AmqpChannel(self, number)
        self.client.send(number, methods.ChannelOpenOk(b""))

    def _on_method(self, method: methods.AmqpMethod) -> None:
        if isinstance(method, methods.ConnectionClose):
            self._peer_closed.set()
            self._start_closing(self._close_on_client_request())
            return
        if self._is_open and isinstance(method, methods.ConnectionUpdateSecret):
            self._on_update_secret(method)
            return
        if self._is_open and isinstance(method, methods.ConnectionBlocked | methods.ConnectionUnblocked):
            return  # A client that is itself a broker may report its own alarms.
        if type(method) is not self._expected:
            raise AmqpError(
                ReplyCode.COMMAND_INVALID, f"{type(method).__name__} is not expected in this connection state"
            )
        self._expected = None
        if isinstance(method, methods.ConnectionTuneOk):
            self._tuning = handshake.read_negotiated_limits(method)
            self._expected = methods.ConnectionOpen
        else:
            self.client.spawn(self._handshake(method))

    async def _handshake(self, method: methods.AmqpMethod) -> None:
        client = self.client
        await UNDER_WAY.wait_for_loop_budget()
        try:
            if isinstance(method, methods.ConnectionStartOk):
                client.properties = method.client_properties
                self._credential = await handshake.log_in(client, method)
                self.details = handshake.describe_client(client)
                self._expected = methods.ConnectionTuneOk
                client.send(0, handshake.TUNE)
                return
            assert isinstance(method, methods.ConnectionOpen)
            self._admit(self)
            client.login = await handshake.open_session(client, self._credential, method)
        except FAILURES as failure:
            self.fail(failure, IDS[type(method)] if isinstance(method, methods.ConnectionOpen) else NO_METHOD)
            return
        self._has_session = self._is_open = True
        self.wire.frame_bytes_max = self._tuning.frame_max
        client.send(0, methods.ConnectionOpenOk(""))
        self._schedule_tick()

    def _on_update_secret(self, method: methods.ConnectionUpdateSecret) -> None:
        if not isinstance(self._credential, VerifiedIdentity):  # A connection with a password does not expire.
            self.client.send(0, methods.ConnectionUpdateSecretOk())
        elif self._is_renewing:
            raise AmqpError(
                ReplyCode.COMMAND_INVALID, "received update-secret while the previous one is still in progress"
            )
        else:
            self._is_renewing = True
            self.client.spawn(self._renew_token(method))

    async def _renew_token(self, method: methods.ConnectionUpdateSecret) -> None:
        try:
            self._credential = await handshake.update_secret(self.client, method)
        except FAILURES as failure:
            self.fail(failure, IDS[type(method)])
            return
        self._is_renewing = False
        self.client.send(0, methods.ConnectionUpdateSecretOk())

    @property
    def _has_credential_expired(self) -> bool:
        is_settled = self._has_session and not self._is_renewing
        return (
            is_settled
            and isinstance(self._credential, VerifiedIdentity)
            and self._context.gate.identities.has_expired(self._credential)
        )

    # --- heartbeats and timeouts ---
    @property
    def _answers_pings(self) -> bool:
        return self._is_open and self.client.properties.get(PING_CAPABILITY) is True

    @property
    def _tick_s(self) -> float:
        return min(self._tuning.heartbeat / 4 or _TICK_S_MAX, _TICK_S_MAX)

    def _schedule_tick(self) -> None:
        self._timer = asyncio.get_running_loop().call_later(self._tick_s, self._tick)

    @property
    def username(self) -> str:
        """The user who has logged in with a password, or else ""."""
        return self._credential.username if isinstance(self._credential, Credential) else ""

    def _tick(self) -> None:
        """Check heartbeats. Idle time is counted in ticks, so a stalled event loop does not time out the client."""
        self._schedule_tick()
        wire, timeout_s = self.wire, self._tuning.heartbeat
        self._silent_s = 0.0 if wire.has_read or wire.is_reading_paused_by_broker else self._silent_s + self._tick_s
        self._idle_s = 0.0 if wire.has_written else self._idle_s + self._tick_s
        may_miss_ping = self._answers_pings and wire.is_reading_paused_by_broker
        # A worker whose loop is busy cannot ping. One that sends nothing for long must find out whether it is heard.
        may_miss_ping |= (
            self._silent_s < limits.AMQP_UNASKED_HEARTBEATS_S and bool(self.client.worker_token) and self.is_resumable
        )
        # Do not send more often: each frame restarts py-amqp's read timeout, which a gevent worker needs to stop.
        if may_miss_ping or (timeout_s and self._idle_s + self._tick_s > timeout_s / 2):
            wire.reply(HEARTBEAT)
            self._idle_s = 0.0
        if self._answers_pings and self.client.properties.get(NOTICES_PROPERTY):
            self.intake.report_upload()
        wire.has_read = wire.has_written = False
        if timeout_s and self._silent_s >= 2 * timeout_s:
            user = self.client.login.account
            log.info("amqp_heartbeats_missed", address=wire.address, user=user, timeout_s=timeout_s)
            wire.abort()
        elif self._has_credential_expired:
            self.fail(token_expired_error(), NO_METHOD)
        elif self._context.is_cut_off:
            self.fail(no_leader_error(), NO_METHOD)
        elif (rejected := self._context.machine().authenticate(self.client.login)) is not None:
            self.fail(rejected, NO_METHOD)
        else:
            self.intake.check_progress()
            now_s = self._context.api_context.clock.monotonic_s()
            for channel in self.channels.values():
                channel.consumers.check_timeout(now_s)

    # --- the end ---
    def fail(self, failure: Failure, method_ids: bytes) -> None:
        """Close the connection with an error. Publishes that are committed by then are still confirmed."""
        if self._is_lingering:
            self.wire.close()
            return
        if self._failure is not None or self.ended.done():
            return
        error = token_expired_error() if self._has_credential_expired else self.client.error(failure)
        if self._has_session and (reason := self._context.machine().end_reason(self.client.login.consumer)):
            error = AmqpError(ReplyCode.CONNECTION_FORCED, reason)  # Any other failure only follows from that.
        self._failure = methods.ConnectionClose(error.code, error.text, *class_and_method_ids(method_ids))
        self._context.errors[error.code] += 1
        if error.code == ReplyCode.CONNECTION_FORCED:
            self._grace_s = max(FORCED_CLOSE_GRACE_S, self.client.resume_grace_s)
            if self._context.is_leaving and not any(each.consumers.tags.unacked for each in self.channels.values()):
                self._grace_s = IDLE_GRACE_S
        # Anyone can cause an error before the login, and must not be able to fill the log with it.
        is_notable = self._has_credential_expired or (self._has_session and error.code != ReplyCode.CONNECTION_FORCED)
        write = log.info if is_notable else log.debug
        write("amqp_connection_closed", address=self.wire.address, user=self.client.login.account, reason=error.text)
        for channel in self.channels.values():
            channel.abandon()
        self._start_closing(self._close_with_failure(self._failure, is_broken=not self.wire.is_open))

    def on_lost(self) -> None:
        """Handle a lost socket: store the received publishes, and requeue unacked messages as after a crash (T-5)."""
        self._peer_closed.set()
        self._context.lane.run(self._start_closing_after_socket_loss)

    def _start_closing_after_socket_loss(self) -> None:
        if self._ending is None:
            self._grace_s = self.client.resume_grace_s
            self._start_closing(self._close_after_socket_loss())

    def _start_closing(self, ending: Coroutine[Any, Any, None]) -> None:
        """Start a closing procedure. Closing with an error overrides a close that is already in progress."""
        self._is_open = False
        for channel in self.channels.values():
            channel.consumers.stop()
        if self._ending is not None:
            self._ending.cancel()
        self._ending = asyncio.create_task(ending)
        self._ending.add_done_callback(self._on_ended)

    async def _close_on_client_request(self) -> None:
        if await self._drain_received_frames(limits.CALL_DEADLINE_S_MAX):
            await self._release_resources(limits.CALL_DEADLINE_S_DEFAULT, is_broken=False)
            self.client.send(0, methods.ConnectionCloseOk())
            # A client may still be writing frames, and would get a reset instead of the close-ok if the socket closed.
            self._is_lingering = True
            await _wait_at_most(self.wire.lost, _LINGER_S)
        await self._close_socket()

    async def _close_after_socket_loss(self) -> None:
        if self._context.gate.publisher.find_block_reason() is not None and not self._grace_s:
            # Its publishes may wait for a minute, and other consumers must not wait for its messages that long.
            for channel in self.channels.values():
                if channel.task is None:
                    channel.release(is_broken=True)
        await self._drain_received_frames(limits.CALL_DEADLINE_S_MAX)
        await self._release_resources(CLOSE_S, is_broken=True)

    async def _close_with_failure(self, failure: methods.ConnectionClose, *, is_broken: bool) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(CLOSE_S):
                if not self.publisher.has_failed:
                    if held := [each.held_operation for each in self.channels.values() if each.held_operation]:
                        await asyncio.wait(held)
                    await self.publisher.wait_until_stored()
                await self._wait_for_ack_commits()
        await self._release_resources(CLOSE_S, is_broken=is_broken)
        # AMQP itself answers a failed login by closing the socket. The close is an extension.
        if failure.reply_code != ReplyCode.ACCESS_REFUSED or self.client.supports("authentication_failure_close"):
            self.client.send(0, failure)
            await _wait_at_most(self._peer_closed, CLOSE_S)
            if self._closes_crossed:
                self.client.send(0, methods.ConnectionCloseOk())
        await self._close_socket()

    async def _drain_received_frames(self, within_s: float) -> bool:
        """Handle the frames that were already read, and return whether they were finished within `within_s`."""
        try:
            async with asyncio.timeout(within_s):
                await self.publisher.wait_until_stored()
                while tasks := [each.task for each in self.channels.values() if each.task is not None]:
                    await asyncio.wait(tasks)
                    await self.publisher.wait_until_stored()
                await self._wait_for_ack_commits()
        except TimeoutError, DeadlinePassed:
            return False
        return True

    async def _wait_for_ack_commits(self) -> None:
        """Wait until the acks are committed.

        An ack that is being retried would be lost if its consumer closed first.
        """
        for channel in list(self.channels.values()):
            await channel.consumers.wait_until_settled()

    async def _release_resources(self, within_s: float, *, is_broken: bool) -> None:
        """Requeue unacked messages and delete exclusive queues, before the client sees the connection close."""
        if outcomes := self._begin_release(is_broken=is_broken):
            await asyncio.wait(outcomes, timeout=within_s)

    def _begin_release(self, *, is_broken: bool) -> "list[asyncio.Future[Outcome]]":
        if self._timer is not None:
            self._timer.cancel()
        for task in self.client.tasks:
            task.cancel()
        channels, has_grace = list(self.channels.values()), bool(self._grace_s) and self.is_resumable
        released = [each.release(is_broken=is_broken, spares_resumable=has_grace) for each in channels]
        outcomes = list(chain.from_iterable(released))
        self._context.channels.add(self.client.login.vhost, -len(channels))
        self.channels.clear()
        self.publisher.close()
        self.sender.close()
        self.intake.close()
        if has_grace:
            release_after_grace(
                self.client, self._grace_s, partial(self._release_spared, channels, is_broken=is_broken)
            )
        elif self._has_session:
            outcomes.append(asyncio.get_running_loop().create_future())
            self._context.gate.consumers.disconnect(self.client.login, partial(set_outcome, outcomes[-1]))
        self._has_session = False
        return outcomes

    def _release_spared(self, channels: list[AmqpChannel], *, is_broken: bool) -> None:
        for channel in channels:
            channel.release(is_broken=is_broken)
        self._context.gate.consumers.disconnect(self.client.login, ignore)

    async def _close_socket(self) -> None:
        self.wire.close()
        await _wait_at_most(self.wire.lost, CLOSE_S)  # The client may not be reading.

    def _on_ended(self, ending: "asyncio.Task[None]") -> None:
        retrieve_exception(ending)
        if ending is not self._ending:
            return
        self._begin_release(is_broken=True)
        self.wire.detach()
        self.client.fail = ignore
        self._touched.clear()
        self.ended.set_result(None)
        if not ending.cancelled() and (error := ending.exception()) is not None:
            log.error("amqp_connection_failed", exc_info=error)


async def _wait_at_most(event: asyncio.Event, seconds: float) -> None:
    with suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            await event.wait()
