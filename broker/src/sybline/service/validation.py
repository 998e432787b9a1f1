"""Validates the format and size of request fields (wire contract §6, Z-1, Z-2).

Each check raises a `CallError` with INVALID_ARGUMENT, whose text names the field, its size and the limit. Texts that
legacy clients know must not change. The checks use no sessions and no state.
"""

import json
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any, Final

from google.protobuf.message import Message
from google.protobuf.unknown_fields import UnknownFieldSet

from sybline import limits
from sybline.amqp_codec.fields import decode_table, encode_table
from sybline.conventions.exchange_kinds import BY_QUEUE_NAME, ROUTING_KEYS_ALIAS
from sybline.conventions.identities import KUBERNETES, SERVICE_ACCOUNT_PREFIX
from sybline.service.errors import BYTES_MAX, CallError, TrustedText, call_error
from sybline.state_machine.commands import ClientIdentity
from sybline.state_machine.vhosts.names import TOKEN_ACCOUNT_PREFIX
from sybline.v1 import accounts_pb2, mq_pb2

_PLAIN_NAME: Final = re.compile(r"[A-Za-z0-9_.:/%-]{1,251}")  # A fast path that most names pass.
_CONTROL: Final = re.compile(r"[\x00-\x1f\x7f-\x9f]")
_USER_NAME: Final = re.compile(r"[!-~]+")
_USER_NAME_FORBIDDEN: Final = ":/%,"
_SERVICE_ACCOUNT: Final = re.compile(rf"{SERVICE_ACCOUNT_PREFIX}[a-z0-9-]+:[a-z0-9.-]+")
_KEY_CHARACTERS: Final = re.compile(r"[!-~]+")
_MILLISECONDS: Final = re.compile(r"[0-9]{1,9}")


def invalid(field: str, template: str, *values: str | int) -> CallError:
    """Return the error of a malformed or out-of-range field."""
    return call_error("INVALID_ARGUMENT", template, *values, reason="INVALID_ARGUMENT", field=field)


def too_large(field: str, template: str, *values: int) -> CallError:
    """Return the error for an oversized request or message. The last value is the limit."""
    metadata = {BYTES_MAX: values[-1]}
    return call_error("INVALID_ARGUMENT", template, *values, reason="INVALID_ARGUMENT", field=field, metadata=metadata)


def check_known_fields(message: Message, field: str) -> None:
    """Reject a protobuf message with an unknown field, such as from a newer client, instead of ignoring the field."""
    unknown = UnknownFieldSet(message)
    if len(unknown):
        text = "this member does not know field {} of {}: upgrade it, or leave the field out"
        raise invalid(field, text, unknown[0].field_number, TrustedText(message.DESCRIPTOR.name))


# --- names ---
def check_queue_name(name: str, *, field: str = "queueName", dead_letter: bool = False) -> None:
    """Validate a queue name. With `dead_letter`, it must leave room for the dead-letter queue's name suffix."""
    if _PLAIN_NAME.fullmatch(name):
        return
    if not name:
        raise invalid(field, "queue name cannot be empty")
    suffix_bytes = len(limits.DEAD_LETTER_SUFFIX) if dead_letter else 0
    _check_name(name, "queue name", field, limits.QUEUE_NAME_BYTES_MAX - suffix_bytes)


def check_routing_key(key: str, *, field: str = "routingKey", what: str = "routingKey") -> None:
    """Check a routing key. `what` names it in the error message."""
    if _PLAIN_NAME.fullmatch(key):
        return
    if not key:
        raise invalid(field, "routingKey cannot be empty")
    _check_name(key, what, field, limits.QUEUE_NAME_BYTES_MAX)


def check_exchange_name(name: str, *, field: str, what: str = "exchange name") -> None:
    """Validate an exchange name. `/` is forbidden, because permissions have the form EXCHANGE/KEY (A-7)."""
    if not name:
        raise invalid(field, "exchange name cannot be empty; for the default exchange, use a queue's routing keys")
    _check_name(name, what, field, limits.QUEUE_NAME_BYTES_MAX)
    if "/" in name:
        raise invalid(field, "{} must not contain '/': {}", TrustedText(what), name)


def check_new_exchange_name(name: str, *, field: str) -> None:
    """Validate the name of a new exchange, rejecting the two names reserved for the default exchanges."""
    check_exchange_name(name, field=field)
    if name in (BY_QUEUE_NAME, ROUTING_KEYS_ALIAS):
        raise invalid(field, "exchange name {} is reserved: choose another one", name)


def check_binding_key(key: str, *, field: str) -> None:
    """Check the routing key or pattern of a binding to a named exchange. It may be empty."""
    _check_name(key, "routing key", field, limits.QUEUE_NAME_BYTES_MAX)


def _check_name(name: str, what: str, field: str, bytes_max: int) -> None:
    label = TrustedText(what)
    size = len(name.encode())
    if size > bytes_max:
        raise invalid(field, "{} of {} bytes exceeds the limit of {} bytes", label, size, bytes_max)
    if _CONTROL.search(name):
        raise invalid(field, "{} must not contain control characters: {}", label, name)


def check_vhost_name(name: str, *, field: str) -> None:
    """Check the name of a virtual host, which may contain `/`."""
    if not name:
        raise invalid(field, "the name of a virtual host cannot be empty")
    _check_name(name, "virtual host name", field, limits.VHOST_NAME_BYTES_MAX)


def check_policy_name(name: str) -> None:
    """Check the name of a policy."""
    if not name:
        raise invalid("name", "the name of a policy cannot be empty")
    _check_name(name, "policy name", "name", limits.VHOST_NAME_BYTES_MAX)


def check_metadata_size(texts: Iterable[str], *, what: str, field: str) -> None:
    """Check the combined size of descriptive strings, such as tags."""
    _check_byte_length(",".join(texts), what, field, limits.NOTES_BYTES_MAX)


def read_json_object(text: str, *, field: str) -> dict[str, Any]:
    """Parse a JSON object that fits an AMQP field table, such as binding arguments. An empty string gives {}."""
    _check_byte_length(text, field, field, limits.HEADERS_BYTES_MAX)
    try:
        parsed = json.loads(text or "{}")
        if isinstance(parsed, dict):
            return decode_table(encode_table(parsed))  # This rejects what no AMQP client could send or get.
    except (ValueError, OverflowError, RecursionError) as error:
        raise invalid(
            field, "{} must be a JSON object that an AMQP table can hold: {}", TrustedText(field), text
        ) from error
    raise invalid(field, "{} must be a JSON object: {}", TrustedText(field), text)


def check_user_name(name: str, *, field: str = "username") -> None:
    """Check the name of a user. It must be printable ASCII, because headers carry it."""
    if not name:
        raise invalid(field, "username cannot be empty")
    _check_byte_length(name, "username", field, limits.USER_NAME_BYTES_MAX)
    if not _USER_NAME.fullmatch(name) or any(c in name for c in _USER_NAME_FORBIDDEN):
        raise invalid(field, "username must consist of printable ASCII without space, ':', '/', '%' and ',': {}", name)


def check_account_name(name: str) -> None:
    """Validate an account name, which is a user name or the prefixed subject of a JWT."""
    if name.startswith(TOKEN_ACCOUNT_PREFIX):
        _check_byte_length(name, "username", "username", limits.JWT_BYTES_MAX)
    else:
        check_user_name(name)


def check_identities(identities: Sequence[ClientIdentity | accounts_pb2.Identity]) -> None:
    """Validate the external identities (issuer and subject) that may log in as one user."""
    field = "identities"
    if len(identities) > limits.IDENTITIES_PER_USER_MAX:
        raise invalid(field, "a user may have at most {} identities", limits.IDENTITIES_PER_USER_MAX)
    for each in identities:
        _check_byte_length(each.issuer, "issuer", field, limits.SUBJECT_BYTES_MAX)
        _check_byte_length(each.subject, "subject", field, limits.SUBJECT_BYTES_MAX)
        if not each.issuer:
            raise invalid(field, "subject {} needs an issuer: name one, or set oidc.issuer", each.subject)
        if not each.subject or not (each.issuer + each.subject).isprintable():
            raise invalid(field, "issuer {} and subject {} must be printable and not empty", each.issuer, each.subject)
        if each.issuer == KUBERNETES and not _SERVICE_ACCOUNT.fullmatch(each.subject):
            raise invalid(field, "{} does not have the form system:serviceaccount:NAMESPACE:NAME", each.subject)


def check_subscription(name: str) -> None:
    """Check the name of a subscription, which may be empty."""
    _check_byte_length(name, "subscription", "subscription", limits.SUBSCRIPTION_BYTES_MAX)


def check_queue_order(order: Sequence[str]) -> None:
    """Check the queues that get a worker's free slots first."""
    if len(order) > limits.QUEUE_ORDER_MAX:
        raise invalid("order", "order lists {} queues; the limit is {}", len(order), limits.QUEUE_ORDER_MAX)
    for name in order:
        check_queue_name(name, field="order")


def check_password(password: str, *, what: str, field: str) -> None:
    """Check that a password is neither empty nor too long. `what` names it in the error message."""
    if not password:
        raise invalid(field, "{} cannot be empty", TrustedText(what))
    _check_byte_length(password, what, field, limits.PASSWORD_BYTES_MAX)


def _check_byte_length(value: str, what: str, field: str, bytes_max: int) -> None:
    size = len(value.encode())
    if size > bytes_max:
        raise invalid(field, "{} of {} bytes exceeds the limit of {} bytes", TrustedText(what), size, bytes_max)


# --- messages ---
def check_message(request: mq_pb2.MessageInfo, body_bytes_max: int) -> None:
    """Check SubmitMessage, and each message of a batch."""
    check_routing_key(request.routingKey)
    check_body(request.data, body_bytes_max)


def check_body(body: bytes, bytes_max: int) -> None:
    """Reject an empty or oversized body (Z-4)."""
    check_body_size(len(body), bytes_max)


def check_body_size(size: int, bytes_max: int, *, allows_empty: bool = False) -> None:
    """Like `check_body`, given only the size."""
    if not (size or allows_empty):
        raise invalid("data", "data must contain some information")
    if size > bytes_max:
        text = "message of {} bytes exceeds the limit of {} bytes"
        raise too_large("data", text, size, bytes_max)


def check_batch_keys(keys: int) -> None:
    """Reject more distinct routing keys than a log entry can hold."""
    if keys > limits.BATCH_KEYS_MAX:
        text = "number of distinct routing keys in a batch exceeds the limit of {}"
        raise invalid("messages", text, limits.BATCH_KEYS_MAX)


def check_idempotency_key(key: str) -> None:
    """Reject a syb-idempotency-key that is not 1 to 128 bytes of 0x21-0x7E (wire §3)."""
    if not 1 <= len(key) <= limits.IDEMPOTENCY_KEY_BYTES_MAX or not _KEY_CHARACTERS.fullmatch(key):
        most = limits.IDEMPOTENCY_KEY_BYTES_MAX
        text = "syb-idempotency-key must be 1 to {} bytes of printable ASCII without space"
        raise invalid("syb-idempotency-key", text, most)


def check_fetch(request: mq_pb2.RequestMessageData) -> None:
    """Check GetMessages. An amount above FETCH_AMOUNT_MAX is capped, not rejected."""
    check_queue_name(request.queueName)
    if not request.amount:
        raise invalid("amount", "must request more than zero")


def read_flag(headers: Mapping[str, str], key: str) -> bool:
    """Parse a boolean header, such as the one that marks a retried GetMessages (wire §3)."""
    value = headers.get(key)
    if value not in (None, "true"):
        raise invalid(key, f"{key} must be true, or left out")
    return value is not None


def read_wait_ms(value: str) -> int:
    """Parse the long-poll timeout of GetMessages, capped at the limit (wire §3)."""
    if not _MILLISECONDS.fullmatch(value):
        raise invalid("syb-wait-ms", "syb-wait-ms must be a number of milliseconds: {}", value)
    return min(int(value), limits.FETCH_WAIT_MS_MAX)


def check_ack(request: mq_pb2.AckUpdate) -> None:
    """Validate the queue name and message id of an Ack or Nack request."""
    check_queue_name(request.queueName)
    size = len(request.id)
    if not size:
        raise invalid("id", "id must not be empty")
    if size != limits.MESSAGE_ID_BYTES:
        raise invalid("id", "invalid UUID (got {} bytes)", size)


def check_ids(queue: str, ids: Sequence[bytes], *, field: str) -> None:
    """Check BatchAck and BatchNack. One malformed id fails the whole call (B-1)."""
    check_queue_name(queue)
    if not ids:
        raise invalid(field, "id must not be empty")
    if len(ids) > limits.BATCH_IDS_MAX:
        most = limits.BATCH_IDS_MAX
        raise invalid(field, "number of ids {} exceeds the limit of {}", len(ids), most)
    for number, size in enumerate(map(len, ids)):
        if size != limits.MESSAGE_ID_BYTES:
            raise invalid(f"{field}[{number}]", "invalid UUID (got {} bytes) at {}", size, number)


# --- queues and keys ---
def check_new_queue(request: mq_pb2.QueueInfo) -> None:
    """Check CreateQueue; retryLimit 0 is accepted."""
    check_routing_key(request.routingKey)
    check_queue_name(request.name, field="name", dead_letter=request.hasDLQueue)
    if not request.size:
        raise invalid("size", "size must be more than zero")


def check_dead_letter_target(exchange: str | None, routing_key: str | None) -> None:
    """Check the options `dead_letter_exchange` and `dead_letter_routing_key` of a queue, where they are set."""
    if exchange:
        check_exchange_name(exchange, field="options.dead_letter_exchange", what="dead_letter_exchange")
    if routing_key:
        check_routing_key(routing_key, field="options.dead_letter_routing_key", what="dead_letter_routing_key")


def check_binding(request: mq_pb2.AddRoute | mq_pb2.DeleteRoute) -> None:
    """Validate AddRoutingKey and DeleteRoutingKey. An invalid key is reported before an invalid queue name."""
    check_routing_key(request.routeName, field="routeName")
    check_queue_name(request.queueName)


# --- accounts ---
def check_credentials(request: mq_pb2.Credentials) -> None:
    """Validate a Login request. A name that no user can have is treated as an unknown user (U-5)."""
    if not request.username:
        raise invalid("username", "username cannot be empty")
    _check_byte_length(request.username, "username", "username", limits.USER_NAME_BYTES_MAX)
    check_password(request.password, what="password", field="password")


def check_new_user(request: mq_pb2.UserCreds) -> None:
    """Validate the user name and password of a CreateUser request."""
    check_user_name(request.username)
    check_password(request.password, what="password", field="password")


def check_new_password(request: mq_pb2.ChangeCredentials) -> None:
    """Validate the user name and both passwords of a ChangePassword request."""
    check_user_name(request.username)
    check_password(request.oldPassword, what="old password", field="oldPassword")
    check_password(request.newPassword, what="new password", field="newPassword")


def check_role_document(document: str) -> None:
    """Reject an oversized role document. The parser validates its content."""
    _check_byte_length(document, "role document", "role", limits.ROLE_DOCUMENT_BYTES_MAX)


def check_role_name(name: str, *, field: str) -> None:
    """Validate the length of a role name. Its characters are not checked, because it is only looked up."""
    if not name:
        raise invalid(field, "role name cannot be empty")
    _check_byte_length(name, "role name", field, limits.ROLE_NAME_BYTES_MAX)


def check_role_assignment(request: mq_pb2.AssignRoleRequest | mq_pb2.UnassignRoleRequest, *, method: str) -> None:
    """Validate the user and role names of an AssignRole or UnassignRole request."""
    if not request.role or not request.username:
        raise invalid("username" if request.role else "role", "invalid request payload for {}", TrustedText(method))
    check_user_name(request.username)
    check_role_name(request.role, field="role")


@contextmanager
def translate_permission_regex_errors(user: str) -> Iterator[None]:
    """Turn the ValueError of an invalid permission regex into INVALID_ARGUMENT."""
    try:
        yield
    except ValueError as error:
        raise invalid("permissions", "permissions of user {}: {}", user, TrustedText(error)) from error
