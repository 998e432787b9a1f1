"""AMQP message properties: reads publish options from them, and amends them on delivery."""

import re
from contextlib import suppress
from typing import Final

from sybline import limits
from sybline.amqp_codec.fields import (
    FieldTable,
    Timestamp,
    decode_table,
    encode_short_string,
    encode_table,
    split_table,
    to_json,
)
from sybline.amqp_codec.properties import (
    DELAY_HEADER,
    DELIVERY_COUNT_HEADER,
    GROUP_HEADER,
    ORIGIN_HEADER,
    UNIQUE_RULE_HEADERS,
    join_properties,
    split_properties,
)
from sybline.auth.claims import token_account_name
from sybline.conventions.exchange_kinds import BY_QUEUE_NAME
from sybline.jobs.frameworks import CELERY
from sybline.jobs.schedule_headers import (
    SCHEDULE_HEADERS,
)
from sybline.service.amqp_model.actor import Actor
from sybline.service.amqp_model.errors import precondition_failed
from sybline.service.amqp_model.misspellings import DELAY_MISSPELLINGS, warn_of_misspelled_delay_header
from sybline.service.amqp_model.names import to_stored_exchange_name
from sybline.service.errors import quote
from sybline.service.header_sets import read_properties
from sybline.service.wall_time import ToWall
from sybline.state_machine.commands import NO_DELIVERY_OPTIONS, DeliveryOptions
from sybline.state_machine.declared.arguments import delay_ms
from sybline.state_machine.metadata.header_values import COPY_HEADERS, is_amqp_header_set, list_cc_keys
from sybline.state_machine.metadata.occurrences import (
    parse_occurrence,
)
from sybline.state_machine.metadata.unique_rules import check_rule
from sybline.state_machine.permissions.privileges import IMPERSONATE
from sybline.state_machine.queues.dead_lettering import deaths
from sybline.state_machine.queues.dead_lettering.deaths import DeadLetterInfo, Route

_EXPIRATION: Final = re.compile(rb"\+?[0-9]+|-0+")
_REASONS: Final = {deaths.DISCARDED: "rejected", deaths.OVERFLOW: "maxlen"}  # The others have RabbitMQ's names.
_CHECKED_HEADERS: Final = frozenset((*UNIQUE_RULE_HEADERS, *SCHEDULE_HEADERS))
_DELAY_NAME: Final = encode_short_string(DELAY_HEADER)


# --- publishing ---
def check_cc_headers(headers: FieldTable) -> bool:
    """Validate the headers CC and BCC, and return whether the message has one of them (R-13)."""
    if "CC" not in headers and "BCC" not in headers:
        return False
    for name in COPY_HEADERS:
        # An empty value of any type means no keys.
        if headers.get(name) not in (None, "", b"", {}) and not isinstance(headers[name], list):
            raise precondition_failed(f"invalid message: the header {name} must be an array of routing keys")
    keys = list_cc_keys(to_json({name: headers.get(name) for name in COPY_HEADERS}))
    if len(keys) > limits.COPY_KEYS_MAX or any(len(key.encode()) > limits.QUEUE_NAME_BYTES_MAX for key in keys):
        most = f"{limits.COPY_KEYS_MAX} routing keys of {limits.QUEUE_NAME_BYTES_MAX} bytes"
        raise precondition_failed(f"invalid message: the headers CC and BCC may have at most {most}")
    return True


def check_user_id(values: dict[str, bytes], client: Actor) -> bool:
    """Return whether the property `user-id` names another user. Raise AmqpError if impersonation is not permitted."""
    user = client.login.account
    if "user-id" not in values or (claimed := values["user-id"].decode(errors="replace")) == user:
        return False
    if token_account_name(claimed) == user and client.machine().credential(claimed) is None:
        return False  # As in RabbitMQ, a token's own name is valid, but it must not pass for a stored user.
    if client.machine().decide(client.login, IMPERSONATE):
        raise precondition_failed(f"user_id property set to {quote(claimed)} but authenticated user was '{user}'")
    return True


def split_migration_header(values: dict[str, bytes], origin: object) -> tuple[tuple[str, str], bytes]:
    """Return a migrated message's original routing key and exchange (P-10), and its other properties."""
    match origin:
        case [str(exchange), str(key), bool(had_table)] if (
            max(len(exchange.encode()), len(key.encode())) <= limits.QUEUE_NAME_BYTES_MAX
        ):
            table = b"".join(entry for name, entry in split_table(values["headers"]).items() if name != ORIGIN_HEADER)
            rest = values | {"headers": table}
            if not (table or had_table):
                del rest["headers"]
            return (key, to_stored_exchange_name(exchange)), join_properties(rest)
    raise precondition_failed(
        f"the header {ORIGIN_HEADER} must be an array: [exchange, routing key, whether the original had headers]"
    )


def read_delivery_options(properties: dict[str, bytes], headers: FieldTable) -> DeliveryOptions:
    """Return the delay, the TTL, the priority and the group of a message."""
    if not DELAY_MISSPELLINGS.isdisjoint(headers):
        warn_of_misspelled_delay_header()
    if not _CHECKED_HEADERS.isdisjoint(headers):
        try:
            check_rule(headers.get)
            parse_occurrence(headers.get)
        except ValueError as error:
            raise precondition_failed(str(error)) from None
    if (
        DELAY_HEADER not in headers
        and GROUP_HEADER not in headers
        and "expiration" not in properties
        and "priority" not in properties
    ):
        return NO_DELIVERY_OPTIONS
    delivery_options = DeliveryOptions(
        delay_ms=_read_delay_ms(headers),
        ttl_ms=_read_ttl_ms(properties["expiration"]) if "expiration" in properties else 0,
        priority=int.from_bytes(properties.get("priority", b"")),
        group=_read_group(headers[GROUP_HEADER]) if GROUP_HEADER in headers else "",
    )
    return NO_DELIVERY_OPTIONS if delivery_options == NO_DELIVERY_OPTIONS else delivery_options


def _read_group(value: object) -> str:
    """Read the group header. Integers and bytes are accepted, for numeric tenant ids and clients that send bytes."""
    if value is None:
        return ""
    with suppress(UnicodeError):
        group = value.decode() if isinstance(value, bytes) else str(value) if type(value) is int else value
        if isinstance(group, str) and len(group.encode()) <= limits.GROUP_BYTES_MAX:
            return group
    raise precondition_failed(
        f"invalid header {GROUP_HEADER}: it must be an integer, or a text of at most {limits.GROUP_BYTES_MAX} bytes"
    )


def _read_ttl_ms(expiration: bytes) -> int:
    if not _EXPIRATION.fullmatch(expiration) or int(expiration) > limits.TTL_MS_MAX:
        shown = quote(expiration.decode(errors="replace"))
        raise precondition_failed(f"invalid expiration {shown} for message: it must be 0 to {limits.TTL_MS_MAX} ms")
    return max(int(expiration), limits.TTL_MS_MIN)


def _read_delay_ms(headers: FieldTable) -> int:
    if (delay := delay_ms(headers)) > limits.DELAY_MS_MAX:
        raise precondition_failed(f"invalid header {DELAY_HEADER}: it must be at most {limits.DELAY_MS_MAX} ms")
    return delay


# --- delivering ---
def delivered_properties(stored: bytes) -> bytes:
    """Return the properties to deliver, with `x-delay` negated as in RabbitMQ's plugin.

    A republished copy is then not delayed again.
    """
    properties = read_properties(stored)
    if _DELAY_NAME not in stored or not is_amqp_header_set(stored):
        return properties
    values = split_properties(properties)
    if not (delay := delay_ms(headers := decode_table(values.get("headers", b"")))):
        return properties
    # The py-amqp of Celery 5.6 reads 64 bits as unsigned, and then cannot send the retry that copies the header.
    negated = -float(delay) if CELERY.name in headers and CELERY.retries in headers else -delay
    entries = split_table(values["headers"]) | {DELAY_HEADER: encode_table({DELAY_HEADER: negated})}
    return join_properties(values | {"headers": b"".join(entries.values())})


def add_header(properties: bytes, name: str, value: str | bool) -> bytes:
    """Add a header to encoded properties. The others stay byte-identical."""
    values = split_properties(properties)
    entries = split_table(values.get("headers", b"")) | {name: encode_table({name: value})}
    return join_properties(values | {"headers": b"".join(entries.values())})


def amqp_exchange_name(exchange: str) -> str:
    """Convert an exchange's stored name to the name that AMQP clients see."""
    return "" if exchange == BY_QUEUE_NAME else exchange


def add_delivery_metadata(
    properties: bytes,
    priority: int,
    deliveries: int,
    dead_letter_info: DeadLetterInfo | None,
    published: Route,
    to_wall: ToWall,
) -> bytes:
    """Add the priority, delivery count and x-death headers to encoded properties. Other headers stay byte-identical."""
    values = split_properties(properties)
    if priority:
        values["priority"] = bytes((priority,))
    added: FieldTable = {DELIVERY_COUNT_HEADER: deliveries} if deliveries else {}
    if dead_letter_info is None and not added:
        return join_properties(values)
    entries = split_table(values.get("headers", b""))
    if dead_letter_info is not None:
        copies = list_cc_keys(decode_table(entries["CC"])) if "CC" in entries else []
        added |= _build_x_death_headers(dead_letter_info, published, copies, values.pop("expiration", None), to_wall)
    entries |= {name: encode_table({name: value}) for name, value in added.items()}
    return join_properties(values | {"headers": b"".join(entries.values())})


def _build_x_death_headers(
    dead_letter_info: DeadLetterInfo, published: Route, copies: list[str], expiration: bytes | None, to_wall: ToWall
) -> FieldTable:
    history = dead_letter_info.history()
    tables: list[FieldTable] = [
        {
            "count": death.count,
            "reason": _REASONS.get(death.reason, death.reason),
            "queue": death.queue,
            "time": Timestamp(max(0, to_wall(death.at_ms)) // 1000),
            "exchange": amqp_exchange_name((death.route or published)[0]),
            "routing-keys": [
                (death.route or published)[1],
                *(copies if not death.route or death.queue in dead_letter_info.copied_to else ()),
            ],
        }
        for death in history
    ]
    # Only the first death follows the publish directly, wherever later ones have moved it in the history.
    first = next((table for table, death in reversed(list(zip(tables, history, strict=True))) if not death.route), None)
    first = first or tables[-1]
    if expiration is not None:
        first["original-expiration"] = expiration.decode()
    ends = (("first", first), ("last", tables[0]))
    summary = {f"x-{end}-death-{name}": table[name] for end, table in ends for name in ("queue", "reason", "exchange")}
    return {"x-death": tables, **summary}
