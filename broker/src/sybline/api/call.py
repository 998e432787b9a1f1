"""One gRPC call: its caller, its metadata, and the time that is left.

Owns the reading of metadata and of the client's deadline (wire contract §3, C-4). Knows no method.
"""

import base64
import binascii
from collections.abc import Callable
from typing import Final, TypeAlias, cast

import grpc

from sybline import limits
from sybline.auth.tokens import hash_token
from sybline.clock import Clock
from sybline.state_machine.commands import Caller

USERNAME_KEY: Final = "username"
TOKEN_KEY: Final = "syb-token"  # noqa: S105 - a header, not a secret
IDEMPOTENCY_KEY: Final = "syb-idempotency-key"
REPEATED_KEY: Final = "syb-repeated"
IN_LOG_KEY: Final = "syb-session-in-log"
WAIT_KEY: Final = "syb-wait-ms"
_AUTHORIZATION_KEY: Final = "authorization"
_BEARER: Final = "bearer "
_BASIC: Final = "basic "
_NOBODY: Final = Caller("", b"")

Context: TypeAlias = "grpc.aio.ServicerContext[bytes, bytes]"
# Hash, and the user name that was sent with the token; None: only the token.
Token: TypeAlias = tuple[bytes, str | None]


class HttpContext:
    """What the context of a REST request has besides the methods of gRPC's context."""

    def __init__(self, password: tuple[str, str] | None) -> None:
        self.password = password  # the user name and the password, if they were sent instead of a token
        self.on_undelivered: list[Callable[[], None]] = []  # called if the caller has left before the response


class Call:
    """One call under way."""

    __slots__ = ("_clock", "_ends_s", "caller", "context", "headers", "metadata")

    def __init__(self, context: Context, clock: Clock, started_s: float) -> None:
        self.context = context
        self.caller = _NOBODY  # until the session is found
        # Kept, because gRPC builds it anew each time, which takes a tenth of a publish. Only keys in "-bin" have bytes,
        # and none of ours does.
        self.metadata = cast("tuple[tuple[str, str], ...]", context.invocation_metadata() or ())
        self.headers = dict(reversed(self.metadata))  # the first value of each key counts
        self._clock = clock
        remaining_s = context.time_remaining()
        if remaining_s is None:
            remaining_s = limits.CALL_DEADLINE_S_DEFAULT
        self._ends_s = started_s + min(remaining_s, limits.CALL_DEADLINE_S_MAX)

    def remaining_s(self) -> float:
        """Return the seconds left; 0 or less: the caller has given up."""
        return self._ends_s - self._clock.monotonic_s()

    def token(self) -> Token | None:
        """Return the token of the call, from the old pair of headers or from `authorization`; None: there is none."""
        headers = self.headers
        username, token = headers.get(USERNAME_KEY), headers.get(TOKEN_KEY)
        if username is not None and token is not None:
            return hash_token(token), username
        authorization = headers.get(_AUTHORIZATION_KEY, "")
        if authorization[: len(_BEARER)].lower() == _BEARER:
            return hash_token(authorization[len(_BEARER) :].strip()), None
        return None

    def password(self) -> tuple[str, str] | None:
        """Return the name and password that were sent instead of a token; None: they are missing or malformed."""
        authorization = self.headers.get(_AUTHORIZATION_KEY, "")
        if authorization[: len(_BASIC)].lower() != _BASIC:
            return None
        try:
            pair = base64.b64decode(authorization[len(_BASIC) :].strip(), validate=True).decode()
        except (binascii.Error, UnicodeDecodeError):
            return None
        username, colon, password = pair.partition(":")
        return (username, password) if colon else None

    @property
    def is_by_password(self) -> bool:
        """Return whether there is a password and no token. With both the token counts: a proxy may add a password."""
        return self.token() is None and self.password() is not None

    def source(self) -> str:
        """Return the caller's address without its port. Failed logins are counted by it."""
        return self.context.peer().rpartition(":")[0]
