"""One client connection: its HTTP/2 session and calls, with keepalive and flood limits."""

import math
from collections.abc import Callable
from contextlib import closing
from typing import Final

import structlog

from sybline import limits
from sybline.api.engines.interface import PING_STRIKES_MAX
from sybline.api.engines.nghttp2.lifetime import GOAWAY_PING, GOAWAY_S, ConnectionLifetime
from sybline.api.engines.nghttp2.session import ErrorCode, Fields, Http2Session, SessionError
from sybline.api.engines.nghttp2.shared import PortState
from sybline.api.engines.nghttp2.stream import Stream

log = structlog.get_logger(__name__)

_WRITE_BYTES: Final = 128 * limits.KIB  # The frames that are taken from the library for one write.
# Each call queues at most its headers, its trailers, a reset and a few window updates.
_QUEUED_FRAMES_MAX: Final = 8 * limits.CALLS_PER_CONNECTION_MAX
_PING_INTERVAL_S_MIN: Final = 0.9 * limits.CLIENT_PING_MS_MIN / 1000  # A busy loop may have read the last ping late.
_KEEPALIVE_PING: Final = b"is alive"
_TOO_MUCH_OVERHEAD: Final = b"too_many_control_frames"
# gRPC clients follow each response with a ping, to estimate the bandwidth, unless one is unanswered. That doubles the
# packets of a small message. So the ack waits this long, or until so much is sent that the client's window matters.
_PING_ACK_DELAY_S: Final = 0.5
_PING_ACK_BYTES: Final = 16 * limits.KIB


class Connection(ConnectionLifetime):
    """One client connection. It handles the events of its socket and HTTP/2 session, and owns its calls."""

    session: Http2Session  # It exists while `_is_serving`.

    def __init__(self, shared: PortState) -> None:
        super().__init__(shared)
        self.after_receive: list[Callable[[], None]] = []
        self._streams: dict[int, Stream] = {}
        self._answered: list[int] = []  # Streams that have their status while the client is still sending.
        self._is_greeted = self._is_flush_due = False
        self._heard_s = self._loop.time()  # When the client last showed that it is alive and reading.
        self._violation = b""  # The reason to disconnect the client once the library has returned.
        self._overhead_left, self._overhead_s = float(limits.GRPC_OVERHEAD_FRAMES_MAX), self._heard_s
        self._pinged_s, self._ping_strikes, self._sent_at_ping = -math.inf, 0, 0
        self._held_ping, self._held_ping_slot = b"", 0

    # --- the socket ---
    def on_open(self) -> None:
        self.session = Http2Session(self, self._streams)
        super().on_open()
        self.request_flush()

    def on_bytes(self, data: bytes) -> None:
        try:
            if self.session.receive(data):
                self.request_flush()
            if not self.wire.is_blocked:
                self._heard_s = self._loop.time()
            elif self.session.count_queued_frames() > _QUEUED_FRAMES_MAX:
                raise SessionError("the client is not reading its responses")
            if self._violation:
                self.session.go_away(ErrorCode.ENHANCE_YOUR_CALM, self._violation)
                self.wire.write(self.session.send(_WRITE_BYTES))
                raise SessionError(self._violation.decode())
        except Exception as error:  # noqa: BLE001 - whatever a client causes ends only its own connection
            self._close_on_error(error)
        if self.after_receive:
            callbacks, self.after_receive = self.after_receive, []
            for callback in callbacks:
                callback()

    def on_writable(self) -> None:
        self._heard_s = self._loop.time()
        self.request_flush()

    def request_flush(self) -> None:
        """Schedule the queued frames to be sent, in one socket write per event loop iteration."""
        if not self._is_flush_due:
            self._is_flush_due = True
            self.shared.flush_soon(self._flush)

    def _flush(self) -> None:
        self._is_flush_due = False
        try:
            if self._is_serving:
                self._send_frames()
        except Exception as error:  # noqa: BLE001 - the other connections must still be flushed
            self._close_on_error(error)

    def _send_frames(self) -> None:
        session, wire = self.session, self.wire
        while not wire.is_blocked:
            frames = session.send(_WRITE_BYTES)
            if self._answered and len(frames) < _WRITE_BYTES:
                self._reset_finished_streams()
                frames += session.send(_WRITE_BYTES)
            if frames:
                wire.write(frames)
            if len(frames) < _WRITE_BYTES:
                break
        if session.is_finished():
            self._close()
        elif self._held_ping and session.sent - self._sent_at_ping >= _PING_ACK_BYTES:
            self._send_delayed_ping_ack()

    def _close_on_error(self, error: Exception) -> None:
        if isinstance(error, SessionError):
            self._log_close_reason(str(error))
        else:
            log.error("grpc_connection_failed", client=self.wire.peer, exc_info=error)
        self._close()

    def _log_close_reason(self, reason: str) -> None:
        if self._is_greeted:
            self.shared.warnings.warn("grpc_connection_closed", address=self.wire.peer, reason=reason)
        else:  # It does not speak HTTP/2, like many health checks.
            log.debug("grpc_connection_closed", address=self.wire.peer, reason=reason)

    def _close(self) -> None:
        """Free the session, cancel the calls, and close the socket. This is idempotent."""
        was_serving = self._is_serving
        super()._close()
        if was_serving:
            self.shared.timers.discard(self._held_ping_slot, self._send_delayed_ping_ack)
            with closing(self.session):
                while self._streams:
                    self._streams.popitem()[1].close()

    # --- streams ---
    def on_request(self, stream_id: int, fields: Fields | None) -> Stream:
        stream = self._streams[stream_id] = Stream(self, stream_id)
        stream.start(fields)
        return stream

    def on_stream_closed(self, stream_id: int) -> None:
        stream = self._streams.pop(stream_id, None)
        if stream is None or not stream.has_status:  # The client has reset it, or has made the library reset it.
            self.on_overhead_frame()
            self.request_flush()  # It may have been the last one after a GOAWAY.
        if stream is not None:
            self.shared.is_in_callback = True  # A done callback may propose, and a test broker applies that at once.
            try:
                stream.close()
            finally:
                self.shared.is_in_callback = False

    def reset_after_flush(self, stream_id: int) -> None:
        """Reset a stream once its trailers are sent. An earlier reset would drop them."""
        self._answered.append(stream_id)

    def _reset_finished_streams(self) -> None:
        answered, self._answered = self._answered, []
        for stream_id in answered:
            if stream_id in self._streams:
                self.session.reset(stream_id, ErrorCode.NO_ERROR)

    # --- floods ---
    def on_overhead_frame(self) -> None:
        now_s = self._loop.time()
        earned = (now_s - self._overhead_s) * limits.GRPC_OVERHEAD_FRAMES_PER_S
        self._overhead_left = min(limits.GRPC_OVERHEAD_FRAMES_MAX, self._overhead_left + earned) - 1
        self._overhead_s = now_s
        if self._overhead_left < -limits.GRPC_OVERHEAD_FRAMES_MAX:
            self._violation = _TOO_MUCH_OVERHEAD
        elif self._overhead_left < 0 and "overhead" not in self._timers:
            self._set_timer("overhead", 0.0, self._request_reconnect)

    def _request_reconnect(self) -> None:
        """Send GOAWAY to a client that sends too many control frames, so that it reconnects for its next calls.

        Open calls continue, because the frames may be RST_STREAMs from a legitimate client that cancels many calls.
        """
        self._log_close_reason(_TOO_MUCH_OVERHEAD.decode())
        self.go_away(GOAWAY_S)

    def on_settings(self) -> None:
        self.on_overhead_frame()
        if not self._is_greeted:
            self._is_greeted = True
            self._set_timer("alive", limits.GRPC_KEEPALIVE_S, self._keep_alive)

    def on_ping(self, payload: bytes, *, is_ack: bool) -> None:
        if is_ack:
            self.on_overhead_frame()
            if payload == GOAWAY_PING:
                self._on_goaway_seen()
            elif payload == _KEEPALIVE_PING and not self.wire.is_blocked:
                self._set_timer("alive", limits.GRPC_KEEPALIVE_S, self._keep_alive)
            return
        self._send_delayed_ping_ack()
        now_s, sent = self._loop.time(), self.session.sent - self._sent_at_ping
        if sent:
            self._ping_strikes = 0
        elif now_s - self._pinged_s < _PING_INTERVAL_S_MIN:
            self._ping_strikes += 1
        self._pinged_s, self._sent_at_ping = now_s, self.session.sent
        if self._ping_strikes > PING_STRIKES_MAX:
            self._violation = b"too_many_pings"  # Clients recognise this text, and ping less often.
        elif 0 < sent < _PING_ACK_BYTES:
            self._held_ping = payload
            self._held_ping_slot = self.shared.timers.add(now_s + _PING_ACK_DELAY_S, self._send_delayed_ping_ack)
        else:
            self.session.ping(payload, is_ack=True)

    def _send_delayed_ping_ack(self) -> None:
        payload, self._held_ping = self._held_ping, b""
        if payload and self._is_serving:
            self.shared.timers.discard(self._held_ping_slot, self._send_delayed_ping_ack)
            try:
                self.session.ping(payload, is_ack=True)
            except SessionError:
                self.wire.abort()
            self.request_flush()

    # --- keepalive ---
    def _keep_alive(self) -> None:
        """Ping a client that has stopped sending or reading, to detect a host that died without closing its socket."""
        heard_s = self._heard_s
        left_s = heard_s + limits.GRPC_KEEPALIVE_S - self._loop.time()
        if left_s > limits.TIMER_S_MIN:
            self._set_timer("alive", left_s, self._keep_alive)
            return
        self.session.ping(_KEEPALIVE_PING, is_ack=False)
        self.request_flush()
        self._set_timer("alive", limits.GRPC_PING_TIMEOUT_S, lambda: self._check_keepalive_timeout(heard_s))

    def _check_keepalive_timeout(self, heard_s: float) -> None:
        if self._heard_s > heard_s:
            self._keep_alive()
        else:
            self.wire.abort()

    # --- GOAWAY ---
    def _send_goaway_and_ping(self) -> None:
        try:
            self.session.begin_graceful_shutdown()
            self.wire.write(self.session.send(_WRITE_BYTES))  # The ping would overtake it.
            self.session.ping(GOAWAY_PING, is_ack=False)
        except Exception as error:  # noqa: BLE001 - the other connections must still be told
            self._close_on_error(error)
        self.request_flush()

    def _close_after_last_call(self) -> None:
        self.session.go_away(ErrorCode.NO_ERROR, b"")
        self.request_flush()
