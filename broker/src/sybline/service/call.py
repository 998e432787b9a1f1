"""The state of one API call: its caller, metadata and deadline (wire contract §3, C-4)."""

import base64
import binascii
from collections.abc import Callable
from typing import Any, Final, Protocol, TypeAlias, cast

from sybline import limits
from sybline.auth.tokens import hash_token
from sybline.clock import Clock
from sybline.state_machine.commands import AnyCommand, Caller, VerifiedLogin

USERNAME_KEY: Final = "username"
TOKEN_KEY: Final = "syb-token"  # noqa: S105 - a header, not a secret
IDEMPOTENCY_KEY: Final = "syb-idempotency-key"
REPEATED_KEY: Final = "syb-repeated"
IN_LOG_KEY: Final = "syb-session-in-log"
WAIT_KEY: Final = "syb-wait-ms"
ERROR_KEY: Final = "syb-error"
VHOST_KEY: Final = "syb-vhost"
_AUTHORIZATION_KEY: Final = "authorization"
_BEARER: Final = "bearer "
_BASIC: Final = "basic "
_NOBODY: Final = Caller("", b"")

# The token's hash, and the user name if one was sent with it.
Token: TypeAlias = tuple[bytes, str | None]


class Context(Protocol):
    """The transport of a call. It has the methods of gRPC's servicer context that the member uses."""

    def invocation_metadata(self) -> Any: ...

    def time_remaining(self) -> float | None: ...

    def peer(self) -> str: ...

    def add_done_callback(self, callback: Callable[[Any], None], /) -> None: ...

    async def read(self) -> bytes: ...

    async def write(self, message: bytes, /) -> None: ...

    async def send_initial_metadata(self, metadata: Any, /) -> None: ...

    async def abort(self, code: Any, details: str, trailing_metadata: Any, /) -> None: ...


class HttpContext:
    """The attributes that a REST request has in addition to gRPC's servicer context."""

    def __init__(self, password: tuple[str, str] | None, content_bytes: int | None = None) -> None:
        self.password = password  # The user name and password, if they were sent instead of a token.
        self.content_bytes = content_bytes  # The size of the body, if the client has announced it.
        self.on_undelivered: list[Callable[[], None]] = []  # Called if the client disconnects before the response.


class Call:
    """A call in progress."""

    __slots__ = ("_clock", "_ends_s", "caller", "context", "headers", "login", "metadata", "session_token", "staged")

    def __init__(self, context: Context, clock: Clock, started_s: float) -> None:
        self.context = context
        self.caller = _NOBODY  # Replaced by authentication.
        self.login: VerifiedLogin | None = None  # For the audit log.
        self.session_token: Token | None = None  # That of the session of its JWT, once the JWT is verified.
        self.staged: list[AnyCommand] | None = None  # If set, its commands are collected here, and not proposed.
        # Cached, because gRPC rebuilds it on each access, at a tenth of the cost of a publish. Only keys ending in
        # "-bin" have bytes values, and we use none.
        self.metadata = cast("tuple[tuple[str, str], ...]", context.invocation_metadata() or ())
        self.headers = dict(reversed(self.metadata))  # The first value of each key wins.
        self._clock = clock
        remaining_s = context.time_remaining()
        if remaining_s is None:
            remaining_s = limits.CALL_DEADLINE_S_DEFAULT
        self._ends_s = started_s + min(remaining_s, limits.CALL_DEADLINE_S_MAX)

    def remaining_s(self) -> float:
        """Return the seconds until the deadline, or a value <= 0 if it has passed."""
        return self._ends_s - self._clock.monotonic_s()

    def wait_s(self) -> float:
        """Return how long the call may wait for a resource, leaving time to report a failure before the deadline."""
        return self.remaining_s() * limits.SHARE_OF_DEADLINE

    def on_done(self, callback: Callable[[], None]) -> None:
        """Call `callback` once the client has the response, or has gone."""
        self.context.add_done_callback(lambda _: callback())

    def token(self) -> Token | None:
        """Return the token from the legacy header pair or from `authorization`, or None if there is none."""
        if self.session_token is not None:
            return self.session_token
        headers = self.headers
        username, token = headers.get(USERNAME_KEY), headers.get(TOKEN_KEY)
        if username is not None and token is not None:
            return hash_token(token), username
        authorization = headers.get(_AUTHORIZATION_KEY, "")
        if authorization[: len(_BEARER)].lower() == _BEARER:
            return hash_token(authorization[len(_BEARER) :].strip()), None
        return None

    def secret(self) -> str:
        """Return the unhashed token, or else the password, or "" if the call has neither. Either may be a JWT."""
        authorization = self.headers.get(_AUTHORIZATION_KEY, "")
        if TOKEN_KEY in self.headers:
            return self.headers[TOKEN_KEY]
        if authorization[: len(_BEARER)].lower() == _BEARER:
            return authorization[len(_BEARER) :]
        pair = self.context.password if isinstance(self.context, HttpContext) else None
        return "" if pair is None else pair[1]

    def certificate(self) -> bytes:
        """Return the verified client certificate of a gRPC call as PEM, or b"" if there is none."""
        read: Callable[[], dict[str, list[bytes]]] = getattr(self.context, "auth_context", dict)
        return read().get("x509_pem_cert", [b""])[0]

    def password(self) -> tuple[str, str] | None:
        """Return the Basic user name and password, or None if they are missing or malformed."""
        authorization = self.headers.get(_AUTHORIZATION_KEY, "")
        if authorization[: len(_BASIC)].lower() != _BASIC:
            return None
        try:
            pair = base64.b64decode(authorization[len(_BASIC) :].strip(), validate=True).decode()
        except binascii.Error, UnicodeDecodeError:
            return None
        username, colon, password = pair.partition(":")
        return (username, password) if colon else None

    @property
    def uses_password_auth(self) -> bool:
        """Return whether there is a password and no token. A token wins, because a proxy may add a password."""
        return self.token() is None and self.password() is not None

    def source(self) -> str:
        """Return the caller's address without the port, for the login throttle."""
        return self.context.peer().rpartition(":")[0]
