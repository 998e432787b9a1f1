"""Server-side TLS for client connections, over memory buffers (ADR-0028).

The event loop's own TLS transport cannot postpone a handshake, and allocates 256 KiB for each connection and each read.
"""

import asyncio
import contextlib
import socket
import ssl
from collections.abc import Callable
from functools import partial
from typing import Any, Final, cast

from sybline import limits
from sybline.util.turn_budget import UNDER_WAY, ConnectionWorkQueue

# The most plaintext in a record. OpenSSL gets no more at a time, because its buffers never shrink.
RECORD_BYTES: Final = 16 * limits.KIB


class TlsStream:
    """Encrypts and decrypts the bytes of one socket."""

    def __init__(self, context: ssl.SSLContext, transport: asyncio.Transport, lane: ConnectionWorkQueue) -> None:
        self._transport = transport
        self._lane = lane
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self.session = context.wrap_bio(self._incoming, self._outgoing, server_side=True)
        self.is_handshaking = True
        self.has_ended = False  # The client has sent close_notify, or something invalid.
        self.failure = ""  # What was invalid.

    def do_handshake(self, data: bytes, on_done: Callable[[], None]) -> None:
        """Feed `data` to the handshake. The work is deferred if the listener has used up its event loop time budget.

        `on_done` is called when the handshake completes or fails.

        Application data may arrive with the last handshake message; `decrypt(b"")` returns it.
        """
        self._transport.pause_reading()
        self._lane.run(partial(self._continue_handshake, data, on_done))

    def _continue_handshake(self, data: bytes, on_done: Callable[[], None]) -> None:
        if self._transport.is_closing():
            return
        self._transport.resume_reading()
        if self.has_ended:
            return
        self._incoming.write(data)
        try:
            self.session.do_handshake()
        except ssl.SSLWantReadError:
            if self._outgoing.pending:
                self._lane = UNDER_WAY
            return
        except ssl.SSLError as error:
            self.has_ended, self.failure = True, str(error)
        finally:
            self._send_records()
        self.is_handshaking = False
        on_done()

    def read_certificate(self) -> bytes:
        """Return the verified certificate of the other side as PEM, or b"" if it has sent none."""
        der = self.session.getpeercert(binary_form=True)
        return ssl.DER_cert_to_PEM_cert(der).encode() if der else b""

    def decrypt(self, data: bytes) -> bytes:
        """Return the plaintext of the records that are complete. Check `has_ended` afterwards."""
        if len(data) > RECORD_BYTES:
            return b"".join([self.decrypt(data[at : at + RECORD_BYTES]) for at in range(0, len(data), RECORD_BYTES)])
        incoming, plain = self._incoming, b""
        incoming.write(data)
        try:
            while incoming.pending and not self.has_ended:  # Each read takes one record.
                if record := self.session.read(RECORD_BYTES):
                    plain += record
                else:
                    self.has_ended = True
        except ssl.SSLWantReadError:
            self._send_records()
        except ssl.SSLError as error:
            self.has_ended, self.failure = True, str(error)
        return plain

    def write(self, data: bytes | bytearray | memoryview) -> None:
        """Encrypt and send. The caller checks that the transport is open."""
        if self.failure or not data:
            return
        if len(data) <= RECORD_BYTES:
            self.session.write(data)
            self._transport.write(self._outgoing.read())
            return
        view, records = memoryview(data), []
        for at in range(0, len(data), RECORD_BYTES):
            self.session.write(view[at : at + RECORD_BYTES])
            records.append(self._outgoing.read())
        self._transport.writelines(records)

    def close(self) -> None:
        """Send close_notify. Nothing may be written afterwards."""
        self.has_ended, self.is_handshaking = True, False
        with contextlib.suppress(ssl.SSLError):  # It cannot complete without the client's close_notify.
            self.session.unwrap()
        self._send_records()

    def _send_records(self) -> None:
        """Flush pending TLS protocol records, such as handshake messages and alerts, to the socket."""
        if self._outgoing.pending and not self._transport.is_closing():
            self._transport.write(self._outgoing.read())


class _TlsTransport(asyncio.Protocol, asyncio.Transport):
    """A TLS layer that acts as the socket's protocol, and as the transport of a plaintext protocol."""

    _transport: asyncio.Transport  # These exist once the socket is attached.
    _tls: TlsStream

    def __init__(self, protocol: asyncio.Protocol, context: ssl.SSLContext, lane: ConnectionWorkQueue) -> None:
        self._protocol = protocol
        self._context = context
        self._lane = lane
        self._is_open = False  # The protocol has this transport.
        self.failure: asyncio.Future[str] = asyncio.get_running_loop().create_future()  # Of the handshake, or "".

    # --- for the socket ---
    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        self._tls = TlsStream(self._context, self._transport, self._lane)

    def data_received(self, data: bytes) -> None:
        tls = self._tls
        if tls.is_handshaking:
            tls.do_handshake(data, self._on_handshake)
            return
        if plain := tls.decrypt(data):
            self._protocol.data_received(plain)
        if tls.has_ended:
            self.eof_received()
            self.close()

    def _on_handshake(self) -> None:
        self.failure.set_result(self._tls.failure)
        if not self._tls.failure:
            self._is_open = True
            self._protocol.connection_made(self)
        self.data_received(b"")

    def eof_received(self) -> None:
        if self._is_open:
            self._protocol.eof_received()

    def pause_writing(self) -> None:
        if self._is_open:
            self._protocol.pause_writing()

    def resume_writing(self) -> None:
        if self._is_open:
            self._protocol.resume_writing()

    def connection_lost(self, exc: Exception | None) -> None:
        if self._is_open:
            self._is_open = False
            self._protocol.connection_lost(exc)
        elif not self.failure.done():
            self.failure.set_result("the client has closed the connection")
        del self._protocol  # It refers to this transport.

    # --- for the protocol ---
    def get_extra_info(self, name: str, default: Any = None) -> Any:
        if name == "peercert_pem":
            return self._tls.read_certificate()
        if name == "peercert":
            return self._tls.session.getpeercert()
        return self._context if name == "sslcontext" else self._transport.get_extra_info(name, default)

    def write(self, data: bytes | bytearray | memoryview) -> None:
        if not self._transport.is_closing():
            self._tls.write(data)

    def get_write_buffer_size(self) -> int:
        return self._transport.get_write_buffer_size()

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        if not self.is_closing():
            self._transport.set_write_buffer_limits(high, low)

    def pause_reading(self) -> None:
        self._transport.pause_reading()

    def resume_reading(self) -> None:
        self._transport.resume_reading()

    def is_closing(self) -> bool:
        return self._transport.is_closing()

    def close(self) -> None:
        if not self.is_closing():
            self._tls.close()
            self._transport.close()

    def abort(self) -> None:
        self._transport.abort()


async def attach_protocol(
    accepted: socket.socket,
    protocol: asyncio.Protocol,
    tls: ssl.SSLContext | None,
    lane: ConnectionWorkQueue,
    *,
    timeout_s: float,
) -> None:
    """Connect a protocol to an accepted socket, after the TLS handshake if there is one.

    Raises:
        OSError: the client has gone, or the handshake has failed or timed out.
    """
    loop = asyncio.get_running_loop()
    connect, ends_s = loop.connect_accepted_socket, loop.time() + timeout_s
    if tls is None:
        await connect(lambda: protocol, accepted)
        return
    transport, secured = await connect(partial(_TlsTransport, protocol, tls, lane), accepted)
    with contextlib.ExitStack() as undo:
        undo.callback(transport.abort)
        while not secured.failure.done():
            if (left_s := ends_s + lane.delay_s - loop.time()) <= 0:
                raise TimeoutError("the TLS handshake took too long")
            await asyncio.wait((secured.failure,), timeout=left_s)
        if failure := secured.failure.result():
            raise ConnectionError(failure)
        undo.pop_all()
