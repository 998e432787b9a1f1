"""The names under which Celery's revocations are stored. Members know them, and guard them (ADR-0067)."""

from typing import Final

ROUTING_KEY: Final = "revoked"  # At the exchange of replies.
STORED_AT_HEADER: Final = "x-sybline-stored-at"  # Of a record's delivery over AMQP: Unix time in seconds, as text.
_REPLIES, _MAILBOX = "reply.", ".pidbox"


def stream_name(commands: str) -> str:
    """Return the stream for an exchange of commands."""
    return f"{ROUTING_KEY}.{commands}"


def is_revocation_stream(name: str) -> bool:
    """Return whether a stream has the name of one that keeps revocations."""
    return name.startswith(stream_name("")) and name.endswith(_MAILBOX)


def commands_of_route(route: str) -> str:
    """Return the exchange of commands if `EXCHANGE/KEY` is the route of its revocations, and otherwise ""."""
    is_route = route.endswith(f"{_MAILBOX}/{ROUTING_KEY}") and route.startswith(_REPLIES)
    return route[len(_REPLIES) : -len(ROUTING_KEY) - 1] if is_route else ""
