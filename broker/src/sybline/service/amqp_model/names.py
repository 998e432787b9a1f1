"""Validates the names of queues and exchanges, and maps them between AMQP and the log (R-9)."""

import secrets
from typing import Final

from msgspec import structs

from sybline.amqp_codec import methods
from sybline.conventions.exchange_kinds import BY_QUEUE_NAME, ROUTING_KEYS_ALIAS
from sybline.service.amqp_model.errors import AmqpError, ReplyCode, precondition_failed
from sybline.service.errors import quote

_RESERVED_PREFIX: Final = "amq."
_STORED: Final = {"": BY_QUEUE_NAME, ROUTING_KEYS_ALIAS: ""}
_STRIPPED_FIELDS: Final[dict[type[methods.AmqpMethod], tuple[str, ...]]] = {
    methods.QueueDeclare: ("queue",),
    methods.QueueDelete: ("queue",),
    methods.QueueBind: ("queue", "exchange"),
    methods.QueueUnbind: ("queue", "exchange"),
    methods.ExchangeDeclare: ("exchange",),
    methods.ExchangeDelete: ("exchange",),
    methods.ExchangeBind: ("destination", "source"),
    methods.ExchangeUnbind: ("destination", "source"),
}


def strip_line_breaks(method: methods.AmqpMethod) -> methods.AmqpMethod:
    """Remove CR and LF from the names in a method, in the same methods as RabbitMQ does."""
    fields = _STRIPPED_FIELDS.get(type(method), ())
    names = {each: getattr(method, each).replace("\r", "").replace("\n", "") for each in fields}
    return structs.replace(method, **names) if names else method


def to_stored_exchange_name(name: str) -> str:
    """Convert an AMQP exchange name to its stored name, which differs only for two built-in exchanges."""
    return _STORED.get(name, name)


def random_name(prefix: str) -> str:
    """Return `prefix` followed by a cryptographically random suffix."""
    return prefix + secrets.token_urlsafe(16)


def check_utf8(*names: str) -> None:
    """Reject short strings that were not UTF-8."""
    for name in names:
        try:
            name.encode()
        except UnicodeEncodeError as error:
            raise precondition_failed(f"name {quote(name)} is not valid UTF-8") from error


def check_not_reserved(kind: str, name: str) -> None:
    """Reject a name that is reserved for the broker."""
    if name.startswith(_RESERVED_PREFIX):
        raise AmqpError(ReplyCode.ACCESS_REFUSED, f"{kind} name {quote(name)} contains reserved prefix 'amq.*'")


def reject_default_exchange(*exchanges: str) -> None:
    """Reject a change of the default exchange."""
    if "" in exchanges or BY_QUEUE_NAME in exchanges:
        raise AmqpError(ReplyCode.ACCESS_REFUSED, "operation not permitted on the default exchange")
