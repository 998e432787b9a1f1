"""Input that a route would drop or misread is rejected, and an empty request never means "everything"."""

import base64
import json
import re

import pytest
from google.protobuf.json_format import ParseDict

from sybline.rest.json_messages import read_message
from sybline.service.errors import CallError
from sybline.v1 import exchanges_pb2, mq_pb2, streams_pb2
from tests.unit.broker.rest.rest_site import BODY_BYTES_MAX, Site

BINARY = bytes(range(251, 256)) * 20  # its base64 has "+", "/" and padding


async def list_operations(site: Site) -> list[tuple[str, str, bool]]:
    """Return the method and a path of every operation, and whether it takes a body."""
    paths = (await site.ask("GET", "/openapi.json")).data["paths"]
    return [
        (method.upper(), re.sub(r"{\w+}", "x", path).removeprefix("/api/v1"), "requestBody" in operation)
        for path, operations in paths.items()
        for method, operation in operations.items()
    ]


@pytest.mark.slow
async def test_every_route_rejects_unknown_input(site: Site) -> None:
    operations = await list_operations(site)
    assert len(operations) > 90
    proposed = len(site.api.log.proposed)
    for method, path, takes_body in operations:
        query = await site.ask(method, f"{path}?ids=7")
        assert (query.status, query.data["field"]) == (400, "ids"), (method, path)
        header = await site.ask(method, path, None, **{"Syb-Wait": "1"})
        assert (header.status, header.data["field"]) == (400, "syb-wait"), (method, path)
        for body in (b'{"nonsense": 1}', *[b'{"name": "a", "name": "b"}'] * takes_body):
            assert (await site.ask(method, path, body)).status == 400, (method, path, body)
    assert len(site.api.log.proposed) == proposed


@pytest.mark.slow
@pytest.mark.parametrize(
    ("method", "path", "body", "text"),
    [
        ("GET", "/queue/fetch?queue=a&queue=b", None, "'queue' is given more than once"),
        ("GET", "/queue/fetch?queue=a&count=5", None, "this route accepts queue, amount"),
        ("GET", "/queue/fetch?queue=a", {"amount": 5}, "accepts no request body"),
        ("DELETE", "/queue/%FF", None, "must be UTF-8"),
        ("DELETE", "/queue/a", {"name": "b"}, "name is 'a' in the URL path"),
        ("PUT", "/accounts/roles/ann/PRODUCER", {"role": "ROOT"}, "role is 'PRODUCER' in the URL path"),
        ("POST", "/broker/submit", {"routingKey": "a", "routing_key": "b", "data": "x"}, "are the same field"),
        ("POST", "/Queues/BindQueue", {"name": "a", "routingKey": "a", "routing_key": "b"}, "are the same field"),
        ("POST", "/broker/submit", {"routingKey": "a", "data": "eA==", "encoding": "Base64"}, "encoding must be"),
        ("POST", "/broker/submit/batch", {"messages": [{"routingKey": "a", "body": "x"}]}, "'messages[0].body'"),
        ("POST", "/queue/create", {"routingKey": "a", "name": "a", "size": True}, "size has a value of the wrong"),
        ("POST", "/Queues/SetQueueAccess", {"name": "a", "access": []}, "access must be a JSON object"),
        ("POST", "/Queues/CreateQueue", {"name": "a", "limits": {"messages": -1}}, "limits.messages must be a whole"),
        ("POST", "/Queues/PurgeQueue", b'{"name": "a", "ids": [9007199254740993.0]}', "ids[0] must be a whole"),
        ("POST", "/Accounts/EndSessions", {"username": "sybline", "id": ""}, "id is empty"),
        ("POST", "/Queues/GetQueue", b'{\n"name": "a",\n"name": "b"}', "line 3, column 1"),
        ("POST", "/Queues/GetQueue", b'{"name": "' + b"a" * 100 + b'", name}', "line 1, column 114"),
    ],
)
async def test_ambiguous_or_malformed_input_gets_400_with_the_cause(
    site: Site, method: str, path: str, body: object, text: str
) -> None:
    response = await site.ask(method, path, body)
    assert (response.status, text in response.data["message"]) == (400, True), response.text


async def test_password_of_the_wrong_type_is_not_echoed_in_the_error(site: Site) -> None:
    for path in ("/login", "/Messages/Login"):
        response = await site.ask("POST", path, {"username": "ann", "password": 73195})
        assert (response.status, "73195" in response.text) == (400, False)


@pytest.mark.slow
@pytest.mark.parametrize("body", [None, b"{}", b"null"])
async def test_route_without_a_request_body_accepts_an_empty_body(site: Site, body: bytes | None) -> None:
    assert (await site.ask("GET", "/info/queues", body)).status == 200


@pytest.mark.parametrize(
    "text",
    ['{"id": 17}', "Köln", "hello world!", "hello", "message", "aGk==", "=", "aGk=aGk=", "a+b_", "aGVs\nbG8=", 5],
)
def test_invalid_base64_is_rejected_in_top_level_nested_repeated_and_map_fields(text: object) -> None:
    for message, given, field in (
        (mq_pb2.MessageInfo(), {"data": text}, "data"),
        (mq_pb2.BatchMessages(), {"messages": [{}, {"data": text}]}, "messages[1].data"),
        (mq_pb2.BatchAckUpdate(), {"id": ["AA==", text]}, "id[1]"),
        (streams_pb2.Headers(), {"data": {"key": text}}, "data.key"),
    ):
        with pytest.raises(CallError, match="must be base64") as raised:
            read_message(json.dumps(given).encode(), message)
        assert raised.value.field == field


@pytest.mark.parametrize(
    "encoded",
    [
        base64.b64encode(BINARY),
        base64.b64encode(BINARY).rstrip(b"="),
        base64.urlsafe_b64encode(BINARY),
        base64.encodebytes(BINARY),
        base64.encodebytes(BINARY).replace(b"\n", b"\r\n"),
    ],
)
def test_padded_unpadded_url_safe_and_line_wrapped_base64_are_accepted(encoded: bytes) -> None:
    assert read_message(json.dumps({"data": encoded.decode()}).encode(), mq_pb2.MessageInfo()).data == BINARY


def test_a_field_may_be_spelled_in_snake_case() -> None:
    given = {"routing_key": "k", "retry_limit": 3, "has_dl_queue": True}
    expected = ParseDict({"routingKey": "k", "retryLimit": 3, "hasDLQueue": True}, mq_pb2.QueueInfo())
    assert read_message(json.dumps(given).encode(), mq_pb2.QueueInfo()) == expected


async def test_purge_and_redrive_reject_an_empty_selection(site: Site) -> None:
    queue = {"routing_key": "q", "name": "q", "size": 10, "retryLimit": 1, "hasDLQueue": True}
    assert (await site.ask("POST", "/queue/create", queue)).status == 201
    await site.publish("q", "dead")
    [message] = (await site.ask("GET", "/queue/fetch?queue=q")).data
    assert (await site.ask("PUT", "/queue/nack", {**message, "queue": "q"})).status == 202
    nothing: tuple[dict[str, object], ...] = (
        {"ids": []},
        {"ids": None},
        {"count": "0"},
        {"reason": ""},
        {"all": False},
    )
    for action, method in (("purge", "PurgeQueue"), ("redrive", "RedriveMessages")):
        for body in (None, {}, *nothing) if action == "purge" else nothing:
            assert (await site.ask("POST", f"/queue/q-dlq/{action}", body)).status == 400, (action, body)
        for body in nothing:
            assert (await site.ask("POST", f"/Queues/{method}", {"name": "q-dlq", **body})).status == 400, body
        assert (await site.ask("POST", f"/queue/q-dlq/{action}", {"all": True, "ids": ["1"]})).status == 400
    assert await site.counts("q-dlq") == (1, 0)
    assert (await site.ask("POST", "/queue/q-dlq/redrive")).data == {"moved": "1"}
    assert (await site.ask("POST", "/Queues/RedriveMessages", {"name": "q-dlq"})).data == {"moved": "0"}
    assert (await site.ask("POST", "/queue/q/purge", {"all": True})).data["purged"] == "1"


@pytest.mark.slow
@pytest.mark.parametrize("character", ["ж", "\x01"])
async def test_body_of_the_maximum_size_is_accepted_when_every_character_is_json_escaped(
    site: Site, character: str
) -> None:
    await site.create_queue("orders")
    text = character * (BODY_BYTES_MAX // len(character.encode()))
    assert (await site.ask("POST", "/broker/submit", {"routingKey": "orders", "data": text})).status == 202


async def test_batch_of_40000_messages_is_not_rejected_for_too_many_json_elements(site: Site) -> None:
    await site.create_queue("orders")
    await site.publish("orders", *["x"] * 40_000)


async def test_login_with_a_large_body_gets_413(site: Site) -> None:
    assert (await site.ask("POST", "/login", b"[" + b"{}," * 40_000)).status == 413


async def test_openapi_document_marks_required_bodies(site: Site) -> None:
    paths = (await site.ask("GET", "/openapi.json")).data["paths"]
    required = ("Queues/CreateQueue", "queue/{name}/purge", "broker/submit", "login", "members")
    for path in (*required, "Queues/ListQueues", "logout"):
        assert paths[f"/api/v1/{path}"]["post"]["requestBody"]["required"] is (path in required)


def test_boolean_is_no_value_of_an_enum() -> None:
    with pytest.raises(CallError, match=r"kind.*one of EXCHANGE_KIND_"):
        read_message(b'{"kind": true}', exchanges_pb2.CreateExchangeRequest())
