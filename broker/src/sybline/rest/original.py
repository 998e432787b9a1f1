"""The REST routes of the original Sybline, in its formats, so that its web console and clients work unchanged."""

import base64
import re
import uuid
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import Message
from starlette.requests import Request
from starlette.responses import JSONResponse, PlainTextResponse, Response
from starlette.routing import Route

from sybline.auth.role_documents import write_role_document
from sybline.client.listing import list_all
from sybline.http.authorization import AuthorizationError
from sybline.rest.calls import (
    Dispatch,
    HttpCall,
    call_method,
    missing_parameter_error,
)
from sybline.rest.json_messages import add_path_fields, normalise_field_names, parse_json_body
from sybline.rest.operations import Operation, build_routes
from sybline.service.errors import CallError, TrustedText
from sybline.service.validation import invalid
from sybline.state_machine.commands import Permission
from sybline.v1 import accounts_pb2, mq_pb2, queues_pb2

_BROKER: Final = "/MQ.MQEndpoints/"
_USERS_ROLE: Final = "/accounts/roles/{username}/{role}"
_AMOUNT: Final = re.compile("[0-9]{1,10}")
_TEXT_ENCODINGS: Final = ("", "text", "utf8", "utf-8", "UTF-8")
Fields = dict[str, Any]


@dataclass(frozen=True, slots=True)
class LegacyWriteRoute:
    """A route that changes state and responds with only a status."""

    method: str
    path: str
    call: str  # The method of MQ.MQEndpoints.
    message: type[Message]
    status: int
    text: str
    # Maps the body and path fields to the request's fields. With None, the names are the same.
    fields: Callable[[Fields], Fields] | None = None
    takes: Fields | None = None  # The schema of the body. With None, it is that of `message`.


def original_routes(dispatch: Dispatch) -> Iterator[Route]:
    """Yield the REST routes of the original Sybline."""
    paths: dict[str, dict[str, Operation]] = {}
    for change in CHANGES:
        paths.setdefault(change.path, {})[change.method] = Operation(
            partial(_serve_write_route, dispatch, change), reads_body=True
        )
    reads: tuple[tuple[str, str, Any], ...] = (
        ("POST", "/login", _log_in),
        ("GET", "/login", _check_token),
        ("GET", "/info/isLeader", _is_leader),
        ("GET", "/info/routing", _get_routing_keys),
        ("GET", "/info/routing/{key:path}", _get_queues_for_routing_key),
        ("GET", "/info/queues", _get_queue_names),
        ("GET", "/info/all", _get_bindings),
        ("GET", "/info/accounts", _get_user_names),
        ("GET", "/info/roles", _get_roles),
        ("GET", "/info/accounts/roles/{username}", _get_user_roles),
    )
    for method, path, endpoint in reads:
        paths.setdefault(path, {})[method] = Operation(partial(endpoint, dispatch), reads_body=method == "POST")
    fetch = Operation(partial(_fetch_messages, dispatch), query=("queue", "amount"), allows_head=False)
    paths["/queue/fetch"] = {"GET": fetch}
    yield from build_routes(paths)


# --- changes ---
async def _serve_write_route(dispatch: Dispatch, change: LegacyWriteRoute, request: Request) -> Response:
    names = tuple(change.takes["properties"] if change.takes else change.message.DESCRIPTOR.fields_by_name)

    def build(body: bytes) -> bytes:
        given = normalise_field_names(parse_json_body(body, is_batch=change.message is mq_pb2.BatchMessages), names)
        given = add_path_fields(given, request.path_params)
        return _encode_protobuf(change.message, given if change.fields is None else change.fields(given))

    await HttpCall(request, build).execute(dispatch, _BROKER + change.call)
    return PlainTextResponse(change.text, status_code=change.status)


def _encode_protobuf(message: type[Message], fields: Fields) -> bytes:
    built = message()
    for name, value in fields.items():
        try:
            if isinstance(value, bool) and message.DESCRIPTOR.fields_by_name[name].type != FieldDescriptor.TYPE_BOOL:
                raise TypeError("a boolean is not valid for this field")
            built.MergeFrom(message(**{name: value}))
        except (TypeError, ValueError, OverflowError) as error:
            raise invalid(name, "{} has a value of the wrong type or size", TrustedText(name)) from error
    return built.SerializeToString()


def _ack_fields(given: Fields) -> Fields:
    try:
        return {"queueName": given.get("queue", ""), "id": uuid.UUID(given.get("id", "")).bytes}
    except (ValueError, AttributeError, TypeError) as error:
        raise invalid("id", "id must be a UUID") from error


def _batch_ack_fields(field: str, given: Fields) -> Fields:
    """Return the fields of a batch ack or nack, with the ids under `field`."""
    ids = given.get("ids", [])
    if not isinstance(ids, list):
        raise invalid("ids", "ids must be a list of UUIDs")
    return {"queueName": given.get("queue", ""), field: [_ack_fields({"id": each})["id"] for each in ids]}


def _batch_fields(given: Fields) -> Fields:
    messages = given.get("messages")
    if not isinstance(messages, list) or not all(isinstance(each, dict) for each in messages):
        raise invalid("messages", "messages must be a list of JSON objects")
    names = tuple(_MESSAGE["properties"])
    return {
        "messages": [
            _message_fields(normalise_field_names(each, names, f"messages[{at}].")) for at, each in enumerate(messages)
        ]
    }


def _message_fields(given: Fields) -> Fields:
    data, encoding = given.get("data", ""), given.get("encoding")
    if not isinstance(data, str):
        raise invalid("data", 'data must be text, or base64 with "encoding": "base64"')
    if encoding == "base64":
        try:
            body = base64.b64decode(data, validate=True)
        except ValueError as error:
            raise invalid("data", "data is not base64") from error
    elif encoding is None or encoding in _TEXT_ENCODINGS:
        body = data.encode()
    else:
        raise invalid("encoding", 'encoding must be "base64", or be left out for text')
    return {"routingKey": given.get("routingKey", ""), "data": body}


def _object_schema(required: Fields, **optional: Any) -> Fields:
    """Return the schema of a JSON object."""
    properties = {**required, **optional}
    return {"type": "object", "properties": properties, "required": list(required), "additionalProperties": False}


_TEXT: Final = {"type": "string", "minLength": 1}
_ID: Final = {"type": "string", "format": "uuid"}
# A client may send a fetched message back with its queue added, so `data` is accepted and ignored.
_ACK: Final = _object_schema({"queue": _TEXT, "id": _ID}, data={"type": "string"})
_BATCH_ACK: Final = _object_schema({"queue": _TEXT, "ids": {"type": "array", "items": _ID, "minItems": 1}})
_MESSAGE: Final = _object_schema(
    {"routingKey": _TEXT, "data": _TEXT}, encoding={"type": "string", "enum": [*_TEXT_ENCODINGS, "base64"]}
)
_MESSAGES: Final = _object_schema({"messages": {"type": "array", "items": _MESSAGE}})
_ACKED: Final = partial(_batch_ack_fields, "id")
_NACKED: Final = partial(_batch_ack_fields, "ids")
CHANGES: Final = (
    LegacyWriteRoute("POST", "/logout", "LogOut", mq_pb2.LogOutRequest, 202, "Accepted"),
    LegacyWriteRoute("POST", "/accounts", "CreateUser", mq_pb2.UserCreds, 201, "Created"),
    LegacyWriteRoute("POST", "/accounts/roles/create", "CreateRole", mq_pb2.CreateRoleRequest, 201, "Created"),
    LegacyWriteRoute("PUT", _USERS_ROLE, "AssignRole", mq_pb2.AssignRoleRequest, 201, "Created"),
    LegacyWriteRoute("DELETE", _USERS_ROLE, "UnassignRole", mq_pb2.UnassignRoleRequest, 200, "OK"),
    LegacyWriteRoute("POST", "/queue/create", "CreateQueue", mq_pb2.QueueInfo, 201, "Created"),
    LegacyWriteRoute("PUT", "/queue/ack", "Ack", mq_pb2.AckUpdate, 202, "Accepted", _ack_fields, _ACK),
    LegacyWriteRoute("PUT", "/queue/nack", "Nack", mq_pb2.AckUpdate, 202, "Accepted", _ack_fields, _ACK),
    LegacyWriteRoute(
        "POST", "/broker/submit", "SubmitMessage", mq_pb2.MessageInfo, 202, "Accepted", _message_fields, _MESSAGE
    ),
    # The original offers these only over gRPC.
    LegacyWriteRoute(
        "POST",
        "/broker/submit/batch",
        "SubmitBatchedMessages",
        mq_pb2.BatchMessages,
        202,
        "Accepted",
        _batch_fields,
        _MESSAGES,
    ),
    LegacyWriteRoute("PUT", "/queue/batch-ack", "BatchAck", mq_pb2.BatchAckUpdate, 202, "Accepted", _ACKED, _BATCH_ACK),
    LegacyWriteRoute(
        "PUT", "/queue/batch-nack", "BatchNack", mq_pb2.BatchNackUpdate, 202, "Accepted", _NACKED, _BATCH_ACK
    ),
)


# --- sessions ---
async def _log_in(dispatch: Dispatch, request: Request) -> Response:
    def build(body: bytes) -> bytes:
        return _encode_protobuf(
            mq_pb2.Credentials, normalise_field_names(parse_json_body(body), ("username", "password"))
        )

    call = HttpCall(request, build, needs_session=False)
    try:
        await call.execute(dispatch, _BROKER + "Login")
    except CallError as error:
        if error.reason == "INVALID_LOGIN":
            raise AuthorizationError("invalid credentials provided") from error
        raise
    return JSONResponse({"token": call.sent["syb-token"]})


async def _check_token(dispatch: Dispatch, request: Request) -> Response:
    """Respond with OK if the session is valid. The original web console calls this before each page."""
    await call_method(dispatch, request, "Accounts.WhoAmI", accounts_pb2.WhoAmIRequest())
    return PlainTextResponse("OK")


async def _is_leader(dispatch: Dispatch, request: Request) -> Response:
    response = await HttpCall(request, b"", needs_session=False).execute(dispatch, _BROKER + "IsLeaderNode")
    return JSONResponse({"isLeader": mq_pb2.Status.FromString(response).status})


# --- messages ---
async def _fetch_messages(dispatch: Dispatch, request: Request) -> Response:
    queue, amount = request.query_params.get("queue"), request.query_params.get("amount", "1")
    if not queue:
        raise missing_parameter_error("queue")
    if not _AMOUNT.fullmatch(amount) or int(amount) >= 1 << 32:
        raise invalid("amount", "Error parsing amount parameter")
    wanted = mq_pb2.RequestMessageData(queueName=queue, amount=int(amount)).SerializeToString()
    call = HttpCall(request, wanted)
    fetched = mq_pb2.MessageCollection.FromString(await call.execute(dispatch, _BROKER + "GetMessages"))
    return JSONResponse(
        [
            {"id": str(uuid.UUID(bytes=message.id)), "data": base64.b64encode(message.data).decode()}
            for message in fetched.messages
        ]
    )


# --- listings ---
async def _list_queues(dispatch: Dispatch, request: Request) -> Sequence[queues_pb2.Queue]:
    call = partial(call_method, dispatch, request)
    found = await list_all(call, "Queues.ListQueues", queues_pb2.ListQueuesRequest(), queues_pb2.ListQueuesResponse())
    return found.queues


def _queues_by_routing_key(queues: Iterable[queues_pb2.Queue]) -> dict[str, list[str]]:
    keys: dict[str, list[str]] = {}
    for queue in queues:
        for key in queue.routing_keys:
            keys.setdefault(key, []).append(queue.name)
    return dict(sorted(keys.items()))


async def _get_queue_names(dispatch: Dispatch, request: Request) -> Response:
    return JSONResponse([{"name": queue.name} for queue in await _list_queues(dispatch, request)])


async def _get_routing_keys(dispatch: Dispatch, request: Request) -> Response:
    return JSONResponse({"keys": list(_queues_by_routing_key(await _list_queues(dispatch, request)))})


async def _get_queues_for_routing_key(dispatch: Dispatch, request: Request) -> Response:
    queues = _queues_by_routing_key(await _list_queues(dispatch, request)).get(request.path_params["key"])
    if queues is None:
        return JSONResponse({"message": "invalid routing key name, does not exist"}, status_code=404)
    return JSONResponse({"queues": queues})


async def _get_bindings(dispatch: Dispatch, request: Request) -> Response:
    keys = _queues_by_routing_key(await _list_queues(dispatch, request))
    return JSONResponse([{"key": key, "queues": queues} for key, queues in keys.items()])


async def _list_users(dispatch: Dispatch, request: Request, prefix: str = "") -> Sequence[accounts_pb2.User]:
    call, asked = partial(call_method, dispatch, request), accounts_pb2.ListUsersRequest(prefix=prefix)
    found = await list_all(call, "Accounts.ListUsers", asked, accounts_pb2.ListUsersResponse())
    return found.users


async def _get_user_names(dispatch: Dispatch, request: Request) -> Response:
    return JSONResponse({"accounts": [user.name for user in await _list_users(dispatch, request)]})


async def _list_roles(dispatch: Dispatch, request: Request) -> list[Fields]:
    call = partial(call_method, dispatch, request)
    asked, response = accounts_pb2.ListRolesRequest(), accounts_pb2.ListRolesResponse()
    found = await list_all(call, "Accounts.ListRoles", asked, response)
    return [{"name": role.name, "raw": _role_document(role.name, role.rights)} for role in found.roles]


async def _get_roles(dispatch: Dispatch, request: Request) -> Response:
    return JSONResponse({"Roles": await _list_roles(dispatch, request)})


async def _get_user_roles(dispatch: Dispatch, request: Request) -> Response:
    name = request.path_params["username"]
    me = await call_method(dispatch, request, "Accounts.WhoAmI", accounts_pb2.WhoAmIRequest())
    # Callers may see their own roles without ListAccounts, so each role shows the combined permissions.
    if name == me.username:
        return JSONResponse({"Roles": [{"name": role, "raw": _role_document(role, me.rights)} for role in me.roles]})
    users = await _list_users(dispatch, request, prefix=name)
    names = next((set(user.roles) for user in users if user.name == name), set())
    if not names:
        return JSONResponse({"message": "invalid username, may have no roles assigned"}, status_code=404)
    return JSONResponse({"Roles": [role for role in await _list_roles(dispatch, request) if role["name"] in names]})


def _role_document(name: str, rights: Iterable[accounts_pb2.Right]) -> str:
    return write_role_document(name, (Permission(each.action, tuple(each.allow), tuple(each.deny)) for each in rights))
