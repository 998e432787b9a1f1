"""gRPC calls as plain data, so that a manifest can hold them, and a later release can be asked the same."""

import hashlib
import importlib
from collections.abc import Mapping
from typing import Any, Final

import grpc
from google.protobuf import descriptor_pool, message_factory
from google.protobuf.descriptor import Descriptor, FieldDescriptor
from google.protobuf.message import Message

from tests.support.client import Client, is_from_server
from tests.support.stored_releases import Question
from tests.support.waiting import HANG_S

for _name in ("accounts", "admin", "exchanges", "messaging", "mq", "queues", "vhosts"):
    importlib.import_module(f"sybline.v1.{_name}_pb2")

BYTES_SHOWN: Final = 80
TRANSIENT: Final = (
    "transient"  # The virtual host of `transient.py`. Answers omit it, because its queues end by themselves.
)
# Fields, in any message or in one, that depend on the moment of the call or on who else is connected, or are prose.
UNSTABLE: Final = frozenset(
    {
        *("age_ms", "oldest_ms", "oldest_unacked_ms", "held_ms", "idle_ms", "paused_ms", "group_paused_ms"),
        *("ends_in_ms", "used_ms_ago", "last_rejected_ms_ago", "cursor", "progress", "warnings", "running"),
        *("own_value", "state_version", "Vhost.connections", "QueueCounts.consumers", "FindJobRunsResponse.gaps"),
        "MessageData.id",  # That of a new message has its log index. `PeekMessages` and the acks show the stored ones.
    }
)


async def call(client: Client, method: str, request: Mapping[str, Any], metadata: Mapping[str, str]) -> Any:
    """Call `Service.Method`, or a method of the original API. A token in `metadata` replaces the client's."""
    name = f"sybline.v1.{method}" if "." in method else f"MQ.MQEndpoints.{method}"
    found = descriptor_pool.Default().FindMethodByName(name)
    asked, answered = (message_factory.GetMessageClass(each) for each in (found.input_type, found.output_type))
    send = client.channel.unary_unary(
        f"/{found.containing_service.full_name}/{found.name}", asked.SerializeToString, answered.FromString
    )
    sent = {**dict(client.metadata), **metadata}
    return await send(asked(**_with_bytes(found.input_type, request)), metadata=tuple(sent.items()), timeout=HANG_S)


async def answer(client: Client, question: Question) -> dict[str, Any]:
    """Return the stable fields of a member's response, or the code of its refusal."""
    try:
        response = await call(client, question.method, question.request, question.metadata)
    except grpc.aio.AioRpcError as error:
        if not is_from_server(error):
            raise
        return {"error": error.code().name}
    # Otherwise an empty list would say nothing.
    return {each.name: [] for each in response.DESCRIPTOR.fields if each.name == "messages"} | _plain(response)


def like(found: Any, expected: Any) -> Any:
    """Return an answer without the fields that the expected one lacks, because later releases add some."""
    if isinstance(found, dict) and isinstance(expected, dict) and "error" not in found.keys() - expected.keys():
        return {name: like(value, expected[name]) for name, value in found.items() if name in expected}
    if isinstance(found, list) and isinstance(expected, list) and len(found) == len(expected):
        return [like(*pair) for pair in zip(found, expected, strict=True)]
    return found


def _with_bytes(kind: Descriptor, request: Mapping[str, Any]) -> dict[str, Any]:
    """Return a request whose top-level fields of bytes, which a manifest has as Latin-1, are bytes."""
    return {
        name: value.encode("latin-1") if kind.fields_by_name[name].type == FieldDescriptor.TYPE_BYTES else value
        for name, value in request.items()
    }


def _plain(message: Message) -> dict[str, Any]:
    return {
        field.name: _plain_field(field, value)
        for field, value in message.ListFields()
        if UNSTABLE.isdisjoint((field.name, f"{message.DESCRIPTOR.name}.{field.name}"))
    }


def _plain_field(field: FieldDescriptor, value: Any) -> Any:
    if field.message_type is not None and field.message_type.GetOptions().map_entry:
        return {key: _plain_value(field.message_type.fields_by_name["value"], value[key]) for key in sorted(value)}
    if field.is_repeated:
        return [_plain_value(field, each) for each in value if getattr(each, "name", "") != TRANSIENT]
    return _plain_value(field, value)


def _plain_value(field: FieldDescriptor, value: Any) -> Any:
    if field.enum_type is not None:
        return field.enum_type.values_by_number[value].name
    if isinstance(value, bytes) and len(value) > BYTES_SHOWN:
        return f"{value[:24].decode('latin-1')}... sha256 {hashlib.sha256(value).hexdigest()[:16]}"
    if isinstance(value, bytes):
        return value.decode("latin-1")
    return _plain(value) if isinstance(value, Message) else value
