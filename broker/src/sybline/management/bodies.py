"""Reads the JSON body of a request, with a size limit and a timeout. As in RabbitMQ, unknown fields are ignored."""

import asyncio
from typing import Any, Final, TypeAlias

import msgspec
from starlette.requests import ClientDisconnect

from sybline import limits
from sybline.amqp_codec.fields import FieldTable, decode_table, encode_table
from sybline.documents.document import VALUES_MAX, DocumentError
from sybline.documents.json_reader import check_json_limits
from sybline.management.context import ManagementRequest
from sybline.management.errors import ManagementError
from sybline.service.errors import TrustedText, escape

BODY_BYTES_MAX: Final = 128 * 1024
_BODY_S_MAX: Final = 30.0
Table: TypeAlias = dict[str, Any] | tuple[()] | None  # Erlang writes an empty one as a list, and Go as null.
Tags: TypeAlias = list[str] | str | None  # A text has commas between them.


class DeclarationBody(msgspec.Struct, kw_only=True):
    """The request body that declares a queue or an exchange."""

    durable: bool = False
    auto_delete: bool = False
    arguments: Table = None

    @property
    def table(self) -> FieldTable:
        return read_table(self.arguments, "arguments")


async def read_body[B](
    request: ManagementRequest, kind: type[B], bytes_max: int = BODY_BYTES_MAX, values_max: int = VALUES_MAX
) -> B:
    """Read the JSON body and decode it as `kind`. An empty body counts as {}.

    Raises:
        ManagementError: the body is too large, arrives too slowly, or does not match `kind`.
    """
    body = bytearray()
    try:
        async with asyncio.timeout(_BODY_S_MAX):
            async for chunk in request.http.stream():
                body += chunk
                if len(body) > bytes_max:
                    raise ManagementError(400, "the body exceeds the limit of {} bytes", bytes_max)
    except (TimeoutError, ClientDisconnect) as error:
        raise ManagementError(408, "the body did not arrive within {} s", int(_BODY_S_MAX)) from error
    request.call = request.new_call()  # The upload does not count toward the deadline.
    try:
        if len(body) > BODY_BYTES_MAX:  # A smaller one takes at most 3 MiB when decoded.
            check_json_limits(body, values_max, min(values_max, limits.IMPORTED_ENTRIES_MAX))
    except DocumentError as error:
        raise ManagementError(400, "the body is invalid: {}", TrustedText(error)) from error
    return decode(body or b"{}", kind, "the body")


def decode[B](text: bytes | bytearray | msgspec.Raw, kind: type[B], what: str) -> B:
    """Decode JSON as `kind`. As in RabbitMQ, booleans and numbers may be given as strings."""
    try:
        return msgspec.json.decode(text, type=kind, strict=False)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise ManagementError(
            400, "{} is invalid: {}", TrustedText(what), TrustedText(" ".join(map(escape, str(error).split())))
        ) from error


def read_table(table: Table, what: str) -> FieldTable:
    """Return arguments or headers, after checking that they fit an AMQP table."""
    try:
        encoded = encode_table(table or {})
        if len(encoded) > limits.HEADERS_BYTES_MAX:
            raise ManagementError(400, "{} exceed the limit of {} bytes", TrustedText(what), limits.HEADERS_BYTES_MAX)
        return decode_table(encoded)
    except (ValueError, OverflowError, RecursionError) as error:
        text = "{} have a key longer than 255 bytes, an integer wider than 64 bits, or too many levels of nesting"
        raise ManagementError(400, text, TrustedText(what)) from error


def read_tags(tags: Tags) -> tuple[str, ...]:
    """Parse a list or comma-separated string of tags, dropping duplicates."""
    listed = tags.split(",") if isinstance(tags, str) else tags or ()
    return tuple(dict.fromkeys(filter(None, map(str.strip, listed))))


def read_flag(request: ManagementRequest, name: str) -> bool:
    """Return whether the query parameter `name` is "true"."""
    if len(set(request.query.getlist(name))) > 1:  # Dropping `if-empty=true` would delete messages.
        raise ManagementError(400, "the query parameter {} is given twice with different values", name)
    return request.query.get(name) == "true"
