"""The steps from the protocol header to an open connection: start, login, tune and open."""

from functools import partial
from typing import Any, Final

from sybline import limits
from sybline.amqp.context import AmqpContext, Client
from sybline.amqp_codec import methods
from sybline.amqp_codec.extensions import (
    CALLS_CAPABILITY,
    CANCELS_CAPABILITY,
    JOB_HISTORY_CAPABILITY,
    JOB_LIMITS_CAPABILITY,
    JOBS_CAPABILITY,
    KEY_EXPIRY_CAPABILITY,
    LATE_ACKS_CAPABILITY,
    ORPHANS_CAPABILITY,
    PING_CAPABILITY,
    RESUME_CAPABILITY,
    SLOTS_CAPABILITY,
)
from sybline.amqp_codec.fields import decode_table
from sybline.amqp_codec.frames import FRAME_BYTES_MIN
from sybline.amqp_codec.properties import ORIGIN_HEADER
from sybline.amqp_codec.sequences import SEQUENCE_HEADER
from sybline.service.activity import ClientDetails
from sybline.service.amqp_model.errors import AmqpError, ReplyCode
from sybline.service.errors import CallError, escape, quote
from sybline.service.identity_logins import VerifiedIdentity
from sybline.state_machine.accounts import lineage
from sybline.state_machine.accounts.login import VHOST_CONNECTIONS
from sybline.state_machine.commands import Caller, ConnectionInfo, OpenIdentitySession, OpenSession
from sybline.state_machine.reads.accounts import Credential
from sybline.state_machine.replies import Reason, Rejected
from sybline.state_machine.vhosts.names import DEFAULT_VHOST

_CAPABILITIES: Final = (
    "publisher_confirms",
    "basic.nack",
    "consumer_cancel_notify",
    "consumer_priorities",
    "exchange_exchange_bindings",
    "connection.blocked",
    "authentication_failure_close",
    "per_consumer_qos",
    "direct_reply_to",
    CALLS_CAPABILITY,
    ORPHANS_CAPABILITY,
    PING_CAPABILITY,
    SLOTS_CAPABILITY,
    JOB_LIMITS_CAPABILITY,
    RESUME_CAPABILITY,
    CANCELS_CAPABILITY,
    LATE_ACKS_CAPABILITY,
    ORIGIN_HEADER,
    KEY_EXPIRY_CAPABILITY,
    SEQUENCE_HEADER,
    JOB_HISTORY_CAPABILITY,
    JOBS_CAPABILITY,
)
# Every member reports these for each of its connections every few seconds, so they are few and short.
_LISTED_PROPERTIES: Final = ("connection_name", "product", "version", "platform")
_PROPERTY_BYTES_MAX: Final = 150
_WORKER_SECRET_MIN: Final = 16
TUNE: Final = methods.ConnectionTune(limits.AMQP_CHANNELS_MAX, limits.AMQP_FRAME_BYTES_MAX, limits.AMQP_HEARTBEAT_S)


def build_connection_start(context: AmqpContext, *, has_certificate: bool) -> methods.ConnectionStart:
    """Return connection.start. It lists what the program supports, because the state may still be replaying."""
    properties = {
        "product": "Sybline",
        "version": context.version,
        "platform": "Python",
        "cluster_name": context.api_context.cluster_id,
        "capabilities": dict.fromkeys(_CAPABILITIES, True),
    }
    external = b" EXTERNAL" if has_certificate and context.api_context.certificates is not None else b""
    return methods.ConnectionStart(0, 9, properties, b"PLAIN AMQPLAIN" + external, b"en_US")


def _login_error(why: str) -> AmqpError:
    return AmqpError(ReplyCode.ACCESS_REFUSED, f"Login was refused: {why}")


async def log_in(client: Client, method: methods.ConnectionStartOk) -> Credential | VerifiedIdentity:
    """Verify the client's password, token or certificate."""
    if client.context.needs_certificate and not client.wire.has_certificate:
        raise _login_error("this member requires a client certificate")
    gate, call = client.context.gate, client.new_call()
    try:
        if method.mechanism == "EXTERNAL" and client.context.api_context.certificates is not None:
            return await gate.identities.verify_certificate(call, client.wire.read_certificate())
        username, password = _read_password(method)
        if gate.identities.should_treat_as_jwt(password):
            return await gate.identities.verify_token(call, password)
        try:
            return await gate.passwords.authenticate(call, username, password)
        except CallError as error:
            if error.code == "UNAUTHENTICATED":
                gate.identities.report_token_like_password(call, username, password)
            raise
    except CallError as error:
        if error.code == "UNAVAILABLE":
            raise
        raise _login_error(error.text) from error


async def update_secret(client: Client, method: methods.ConnectionUpdateSecret) -> VerifiedIdentity:
    """Handle connection.update-secret: extend the connection's lifetime with a new JWT (J-4)."""
    try:
        token, own = method.new_secret.decode(errors="replace"), client.worker_token or client.login.consumer
        return await client.context.gate.identities.renew_connection_token(client.new_call(), token, own)
    except CallError as error:
        if error.code == "UNAVAILABLE":
            raise
        raise AmqpError(ReplyCode.NOT_ALLOWED, f"New secret was refused: {error.text}") from error


def _read_password(method: methods.ConnectionStartOk) -> tuple[str, str]:
    values: list[Any]
    if method.mechanism == "PLAIN":
        values = method.response.decode(errors="replace").split("\0")[1:]
    elif method.mechanism == "AMQPLAIN":
        table = decode_table(method.response)
        values = [table.get("LOGIN"), table.get("PASSWORD")]
    else:
        raise _login_error(f"the mechanism {quote(method.mechanism)} is not supported; use PLAIN")
    match values:
        case [str(username), str(password)]:
            return username, password
    raise _login_error(f"the SASL response for {method.mechanism} must have a user name and a password")


def describe_client(client: Client) -> ClientDetails:
    """Return the details of a newly authenticated client for connection listings."""
    properties = {
        name: value.encode(errors="replace")[:_PROPERTY_BYTES_MAX].decode(errors="ignore")
        for name in _LISTED_PROPERTIES
        if isinstance(value := client.properties.get(name), str)
    }
    return ClientDetails(client.context.api_context.clock.wall_ms(), properties)


def read_negotiated_limits(method: methods.ConnectionTuneOk) -> methods.ConnectionTune:
    """Return the limits that the client has chosen. For channels and frames, 0 selects the server's limit."""
    channels, frame_bytes = method.channel_max or TUNE.channel_max, method.frame_max or TUNE.frame_max
    if channels > TUNE.channel_max:
        raise AmqpError(ReplyCode.NOT_ALLOWED, f"channel_max must be at most {TUNE.channel_max}, not {channels}")
    if not FRAME_BYTES_MIN <= frame_bytes <= TUNE.frame_max:
        text = f"frame_max must be from {FRAME_BYTES_MIN} to {TUNE.frame_max}, not {frame_bytes}"
        raise AmqpError(ReplyCode.NOT_ALLOWED, text)
    return methods.ConnectionTune(channels, frame_bytes, method.heartbeat)


def _build_open_session_command(
    client: Client, credential: Credential | VerifiedIdentity, info: ConnectionInfo, vhost: int, consumer: bytes
) -> OpenSession | OpenIdentitySession:
    """Build the command that opens the session.

    AMQP clients get no token, so the session id or a worker's token is stored in place of a token hash. No real token
    can match it, because token hashes are longer.
    """
    own = client.worker_token or consumer
    if isinstance(credential, VerifiedIdentity):
        return client.context.gate.identities.build_open_session_command(credential, info, vhost, consumer, own)
    return OpenSession(credential.username, credential.epoch, own, consumer, limits.TTL_MS_MAX, b"", info, vhost)


def _read_worker_token(client: Client, credential: Credential | VerifiedIdentity, vhost: int) -> bytes:
    """Return the token by which a worker's later connections name this one, or b"" for any other client (T-16)."""
    match client.properties.get(RESUME_CAPABILITY):
        case None:
            return b""
        case {"worker": str(secret), "connection": int(number)} if len(secret) >= _WORKER_SECRET_MIN and number >= 0:
            user = repr(credential.login.identity) if isinstance(credential, VerifiedIdentity) else credential.username
            token = lineage.with_connection_number(lineage.derive_worker(user, vhost, secret), number)
            if client.machine().session_of_token(token) is None:
                return token
            raise AmqpError(ReplyCode.NOT_ALLOWED, f"this worker already has a connection with the number {number}")
    text = f"a table with worker, a secret of at least {_WORKER_SECRET_MIN} characters, and connection, a number"
    raise AmqpError(ReplyCode.NOT_ALLOWED, f"the client property {RESUME_CAPABILITY} must be {text}")


async def open_session(
    client: Client, credential: Credential | VerifiedIdentity, method: methods.ConnectionOpen
) -> Caller:
    """Open the connection's session (S-13).

    An empty virtual host name selects the default one. Some clients send it if their URL ends with a slash.
    """
    context = client.context
    client.vhost_name = method.virtual_host or context.api_context.default_vhost
    if (
        context.api_context.find_vhost(method.virtual_host) != DEFAULT_VHOST
    ):  # It may have just been created or replaced.
        await client.catch_up()
    if isinstance(credential, VerifiedIdentity):
        lack = f"subject {quote(credential.login.identity.subject)} has no scope or role"
    else:
        lack = f"user {quote(credential.username)} has no role"
    # A user without a role there must not learn whether it exists (V-3).
    text = f"vhost {quote(client.vhost_name)} not found, or {lack} in it"
    if (vhost := context.api_context.find_vhost(method.virtual_host)) is None:
        raise AmqpError(ReplyCode.NOT_ALLOWED, text)
    client.worker_token = _read_worker_token(client, credential, vhost)
    name = client.properties.get("connection_name") or client.properties.get("product")
    name = escape(name) if isinstance(name, str) else ""
    info = ConnectionInfo("amqp", client.wire.address, name, context.api_context.log.status().member)
    login = await context.gate.consumers.connect(partial(_build_open_session_command, client, credential, info, vhost))
    if not isinstance(login, Rejected):
        return login
    why = "the password has changed"
    if isinstance(credential, VerifiedIdentity):
        why = context.gate.identities.report_rejected_login(client.new_call(), credential, login).text
    if login.reason is Reason.VHOST_NOT_FOUND:
        raise AmqpError(ReplyCode.NOT_ALLOWED, text)
    if login.reason is Reason.LIMIT and login.subject == VHOST_CONNECTIONS:
        text = f"access to vhost {quote(client.vhost_name)} refused: connection limit ({login.values[0]}) is reached"
        raise AmqpError(ReplyCode.NOT_ALLOWED, text)
    raise _login_error(why) if login.reason is Reason.INVALID_LOGIN else client.error(login)
