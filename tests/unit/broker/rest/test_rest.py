"""The REST API: the legacy routes, and every gRPC method as JSON."""

import asyncio
import base64
import json
from urllib.parse import quote

import pytest

from sybline.replication.interface import MemberIdentity
from sybline.rest.calls import SERVICES
from sybline.state_machine import versions
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, ROOT, SYBLINE
from tests.support.memory_membership import JOINER
from tests.unit.broker.rest.rest_site import BODY_BYTES_MAX, HOST, Site

pytestmark = pytest.mark.slow

SEED = 21  # of schemathesis


# --- the original's routes ---
async def test_legacy_routes_publish_fetch_ack_and_nack(site: Site) -> None:
    queue = {"routingKey": "k", "name": "q", "size": 10, "retryLimit": 3, "hasDLQueue": True}
    assert (await site.ask("POST", "/queue/create", queue)).status == 201
    for body in ({"routingKey": "k", "data": "grüße"}, {"routingKey": "k", "data": "AP8=", "encoding": "base64"}):
        published = await site.ask("POST", "/broker/submit", body)
        assert (published.status, published.text) == (202, "Accepted")
    first, second = (await site.ask("GET", "/queue/fetch?queue=q&amount=5")).data
    assert [base64.b64decode(each["data"]) for each in (first, second)] == ["grüße".encode(), b"\x00\xff"]
    assert (await site.ask("PUT", "/queue/ack", {"id": first["id"], "queue": "q"})).status == 202
    assert (await site.ask("PUT", "/queue/nack", {"id": second["id"], "queue": "q"})).status == 202
    assert (await site.ask("PUT", "/queue/ack", {"id": first["id"][:-1], "queue": "q"})).status == 400


async def test_a_batch_is_published_acked_and_nacked_in_one_call_each(site: Site) -> None:
    await site.ask("POST", "/queue/create", {"routingKey": "k", "name": "q", "size": 10, "retryLimit": 3})
    batch = [{"routingKey": "k", "data": data} for data in ("a", "b", "c")]
    published = await site.ask("POST", "/broker/submit/batch", {"messages": batch})
    assert (published.status, published.text) == (202, "Accepted")
    first, second, third = [each["id"] for each in (await site.ask("GET", "/queue/fetch?queue=q&amount=5")).data]
    assert (await site.ask("PUT", "/queue/batch-ack", {"queue": "q", "ids": [first, second]})).status == 202
    assert (await site.ask("PUT", "/queue/batch-nack", {"queue": "q", "ids": [third]})).status == 202
    [returned] = (await site.ask("GET", "/queue/fetch?queue=q&amount=5")).data
    assert returned["id"] == third
    for path, body in (
        ("batch-ack", {"queue": "q", "ids": [third, "x"]}),
        ("batch-nack", {"queue": "q", "ids": third}),
    ):
        assert (await site.ask("PUT", f"/queue/{path}", body)).status == 400


async def test_legacy_info_routes_list_queues_routing_keys_accounts_and_roles(site: Site) -> None:
    await site.ask("POST", "/queue/create", {"routingKey": "k", "name": "q", "size": 10, "hasDLQueue": True})
    await site.ask("POST", "/accounts/", {"username": "ann", "password": "secret"})
    assert (await site.ask("PUT", "/accounts/roles/ann/PRODUCER")).status == 201
    shown = {path: (await site.ask("GET", f"/info/{path}")).data for path in ("routing", "queues", "all", "accounts")}
    assert shown == {
        "routing": {"keys": ["k"]},
        "queues": [{"name": "q"}, {"name": "q-dlq"}],
        "all": [{"key": "k", "queues": ["q"]}],
        "accounts": {"accounts": ["ann", ADMIN]},
    }
    assert (await site.ask("GET", "/info/routing/k")).data == {"queues": ["q"]}
    assert (await site.ask("GET", "/info/routing/x")).status == 404
    [role] = (await site.ask("GET", "/info/accounts/roles/ann")).data["Roles"]
    assert (role["name"], json.loads(role["raw"])["actions"]["SubmitMessage"]) == ("PRODUCER", "allow:*")
    assert "ROOT" in [role["name"] for role in (await site.ask("GET", "/info/roles")).data["Roles"]]
    assert (await site.ask("GET", "/info/isLeader")).data == {"isLeader": True}
    assert (await site.ask("DELETE", "/accounts/roles/ann/PRODUCER")).text == "OK"
    assert (await site.ask("POST", "/logout")).status == 202
    assert (await site.ask("GET", "/info/queues")).status == 401


@pytest.mark.parametrize(
    ("shown", "message"),
    [
        ("", "Unauthorized"),
        ("Digest x", "Invalid Authorization header"),
        ("Basic !", "Invalid base64 encoding"),
        ("Basic " + base64.b64encode(b"ann").decode(), "Invalid credentials format"),
        ("Basic " + base64.b64encode(b"ann:x").decode(), "Unauthorized, no consumer token found"),
    ],
)
async def test_missing_or_invalid_sessions_get_the_legacy_error_text(site: Site, shown: str, message: str) -> None:
    site.headers = {"Authorization": shown} if shown else {}
    refused = await site.ask("GET", "/info/queues")
    assert (refused.status, refused.data["message"]) == (401, message)


async def test_wrong_password_gets_the_legacy_error_text(site: Site) -> None:
    refused = await site.ask("POST", "/login", {"username": ADMIN, "password": "wrong"})
    assert (refused.status, refused.data) == (401, {"message": "invalid credentials provided"})


async def test_listings_are_consistent_during_writes(site: Site) -> None:
    async def create(number: int) -> None:
        queue = {"routingKey": f"key-{number}", "name": f"queue-{number}", "size": 10}
        assert (await site.ask("POST", "/queue/create", queue)).status == 201

    creating = asyncio.gather(*(create(number) for number in range(30)))
    shown = [await site.ask("GET", "/info/all")]
    while not creating.done():
        shown.append(await site.ask("GET", "/info/all"))
    await creating
    for answer in (*shown, await site.ask("GET", "/info/all")):
        assert answer.status == 200
        assert all(row["queues"] == [row["key"].replace("key", "queue")] for row in answer.data)


async def test_invalid_id_is_a_bad_request_and_path_names_are_decoded(site: Site) -> None:
    await site.ask("POST", "/queue/create", {"routingKey": "a/b%c", "name": "q", "size": 10})
    refused = await site.ask("PUT", "/queue/ack", {"id": "x", "queue": "q"})
    assert (refused.status, refused.data["field"]) == (400, "id")
    assert (await site.ask("GET", "/info/routing/a%2Fb%25c")).data == {"queues": ["q"]}


async def test_a_user_without_permissions_sees_no_accounts_roles_and_routes(site: Site) -> None:
    await site.ask("POST", "/queue/create", {"routingKey": "k", "name": "q", "size": 10})
    await site.api.add_user("ann", "PRODUCER")
    await site.log_in("ann", "ann")
    for path in ("accounts", "roles"):
        assert (await site.ask("GET", f"/info/{path}")).status == 403
    assert (await site.ask("GET", "/info/all")).data == []
    assert (await site.ask("GET", "/info/routing")).data == {"keys": []}


async def test_api_path_containing_metrics_does_not_bypass_authentication(site: Site) -> None:
    site.headers = {}
    assert (await site.ask("GET", "/info/routing/metrics")).status == 401


# --- every method ---
async def test_grpc_methods_accept_and_return_json(site: Site) -> None:
    created = await site.ask("POST", "/Queues/CreateQueue", {"name": "orders", "limits": {"messages": "7"}})
    assert (created.status, created.data["queue"]["limits"]["messages"]) == (200, "7")
    listed = (await site.ask("POST", "/Queues/ListQueues")).data
    assert [queue["name"] for queue in listed["queues"]] == ["orders"]


async def test_path_parameters_fill_request_fields(site: Site) -> None:
    name = "a/b%c d"
    quoted = quote(name, safe="")
    await site.ask("POST", "/Queues/CreateQueue", {"name": name, "dead_letters": True})
    assert (await site.ask("PUT", f"/routing/{quoted}%2Fkey/{quoted}")).status == 200
    shown = (await site.ask("GET", f"/info/queues/{quoted}")).data["queue"]
    assert (shown["name"], sorted(shown["routing_keys"])) == (name, [name, f"{name}/key"])
    assert (await site.ask("DELETE", f"/routing/{quoted}%2Fkey/{quoted}")).status == 200
    await site.ask("POST", "/broker/submit", {"routingKey": name, "data": "x"})
    assert (await site.ask("POST", f"/queue/{quoted}/purge", {"all": True})).data["purged"] == "1"
    assert (await site.ask("POST", f"/queue/{quoted}-dlq/redrive", {"count": "5"})).data == {"moved": "0"}
    assert (await site.ask("DELETE", f"/queue/{quoted}")).status == 200
    assert (await site.ask("GET", f"/info/queues/{quoted}")).status == 404
    assert (await site.ask("DELETE", "/queue/a/b")).status == 404, "two names where the route has one"


async def test_accounts_and_members_have_rest_routes(site: Site) -> None:
    await site.api.add_user("ann", "PRODUCER")
    await site.ask("POST", "/Accounts/PutRole", {"name": "clerk", "rights": [{"action": "Ack", "allow": ["*"]}]})
    assert (await site.ask("DELETE", "/roles/clerk")).status == 200
    assert (await site.ask("DELETE", "/accounts/ann")).status == 200
    assert (await site.ask("GET", "/info/accounts")).data == {"accounts": [ADMIN]}
    passwords = {"username": ADMIN, "oldPassword": ADMIN_PASSWORD, "newPassword": "another"}
    assert (await site.ask("PUT", "/accounts/password", passwords)).data == {"status": True}
    configuration = (await site.ask("GET", "/members")).data["membership"]["configuration"]
    assert len(configuration["members"]) > 0
    for method, body in (("POST", {"address": "orders-3.orders:1111"}), ("DELETE", {"id": "1"})):
        refused = await site.ask(method, "/members", body)
        assert (refused.status, refused.data["field"]) == (400, "expected_version")


async def test_definitions_are_exported_and_applied_as_json(site: Site) -> None:
    wanted = {"queues": {"orders": {"messages": 5}}, "roles": {"clerk": {"Ack": {"allow": ["*"]}}}}
    planned = await site.ask("POST", "/definitions?dry_run=true", wanted)
    assert planned.data == {"changes": ["create role clerk", "create queue orders"]}
    assert (await site.ask("POST", "/definitions", wanted)).data == planned.data
    assert (await site.ask("POST", "/definitions", wanted)).data == {"changes": []}
    exported = (await site.ask("GET", "/definitions")).data
    assert (exported["queues"]["orders"]["max_messages"], exported["roles"]) == (5, wanted["roles"])
    assert (await site.ask("POST", "/definitions?delete=true", exported)).data == {"changes": []}
    assert (await site.ask("POST", "/definitions?dry_run=yes", {"queues": {"new": {}}})).status == 400


@pytest.mark.parametrize(
    ("sent", "status", "text"),
    [
        ({"queue": {}}, 400, "definitions line 1: 'queue' is unknown"),
        ({"users": {"ann": {"password_file": "/etc/passwd"}}}, 400, "password_file is not supported"),
        ({"users": {ADMIN: {"roles": ["ROOT", "none"]}}}, 404, "role with name 'none' does not exist; nothing was"),
        ({"settings": {"queues.lease_s": 0}}, 400, "allowed: seconds from 0.1"),
    ],
)
async def test_invalid_definitions_change_nothing(site: Site, sent: object, status: int, text: str) -> None:
    before = await site.ask("GET", "/definitions")
    refused = await site.ask("POST", "/definitions", sent)
    assert (refused.status, text in refused.data["message"]) == (status, True), refused.text
    assert (await site.ask("GET", "/definitions")).data == before.data


@pytest.mark.parametrize(
    ("path", "body", "status", "text"),
    [
        ("/Queues/GetQueue", {"name": "x"}, 404, "queue does not exist: 'x'"),
        ("/Queues/GetQueue", {"nam": "x"}, 400, "there is no field 'nam'"),
        ("/Queues/GetQueue", {"name": 5}, 400, "name"),
        ("/Queues/GetQueue", b"{", 400, "the body must be JSON"),
        ("/Queues/GetQueue", b"[]", 400, "must be a JSON object"),
        ("/Queues/GetQueue", b" " * 8_000_000, 413, "exceeds the limit of 6991"),
        (
            "/broker/submit",
            {"routingKey": "x", "data": "x" * (BODY_BYTES_MAX + 1)},
            413,
            "exceeds the limit of 5242880",
        ),
        ("/broker/submit", {"routingKey": "x", "data": 5}, 400, "data must be text"),
        ("/login", {"username": 5, "password": "x"}, 400, "username has a value of the wrong type"),
        ("/login", b'{"username": "\\ud800", "password": "x"}', 400, "must come in pairs"),
        ("/Queues/CreateQueue", b'{"limits": "\\ud800"}', 400, "must come in pairs"),
        ("/Queues/CreateQueue", b'{"name": "\xff"}', 400, "not UTF-8"),
        ("/queue/create", {"hasDLQueue": 1 << 100}, 400, "wrong type or size"),
        ("/Queues/GetQueu", {}, 404, "Not Found"),
    ],
)
async def test_invalid_request_error_states_the_cause(
    site: Site, path: str, body: object, status: int, text: str
) -> None:
    refused = await site.ask("POST", path, body)
    assert refused.status == status
    assert text in refused.data["message"]


async def test_form_data_is_rejected_and_json_is_accepted_with_any_content_type(site: Site) -> None:
    form = {"Content-Type": "application/x-www-form-urlencoded"}  # as `curl -d` says of everything
    refused = await site.ask("POST", "/broker/submit", b"routingKey=k&data=x", **form)
    assert (refused.status, "must be JSON, not" in refused.data["message"]) == (415, True)
    assert (await site.ask("POST", "/Queues/CreateQueue", b' {"name": "q"}', **form)).status == 200


async def test_fetch_rejects_an_amount_parameter_with_thousands_of_digits(site: Site) -> None:
    refused = await site.ask("GET", f"/queue/fetch?queue=orders&amount={'1' * 5_000}")
    assert (refused.status, refused.data["field"]) == (400, "amount")


async def test_message_body_of_the_maximum_size_is_accepted(site: Site) -> None:
    await site.ask("POST", "/Queues/CreateQueue", {"name": "orders"})
    body = base64.b64encode(bytes(BODY_BYTES_MAX)).decode()
    sent = await site.ask("POST", "/broker/submit", {"routingKey": "orders", "data": body, "encoding": "base64"})
    assert sent.status == 202, sent.text


async def test_method_call_without_permission_gets_403(site: Site) -> None:
    await site.api.add_user("ann", "PRODUCER")
    await site.log_in("ann", "ann")
    refused = await site.ask("POST", "/Accounts/ListUsers")
    assert (refused.status, refused.data["reason"]) == (403, "FORBIDDEN")


async def test_cross_origin_requests_are_allowed_without_cookies(site: Site) -> None:
    asked = {"Origin": "https://console.test", "Access-Control-Request-Method": "PUT"}
    site.headers = {}
    allowed = await site.ask("OPTIONS", "/queue/ack", None, **asked)
    assert (allowed.status, allowed.headers["access-control-allow-origin"]) == (200, "*")
    assert "access-control-allow-credentials" not in allowed.headers


async def test_openapi_document_has_every_method_and_no_dangling_schema(site: Site) -> None:
    described = await site.ask("GET", "/openapi.json")
    paths = described.data["paths"]
    methods = {f"/api/v1/{name}/{method.name}" for name, service in SERVICES.items() for method in service.methods}
    assert methods < set(paths)
    assert {"/api/v1/login", "/api/v1/queue/fetch"} < set(paths)
    schemas = described.data["components"]["schemas"]
    named = {each.split('"')[0] for each in described.text.split("#/components/schemas/")[1:]}
    assert named <= set(schemas)


@pytest.mark.timeout(1_800)  # some 25 s, if the machine has nothing else to do
async def test_schemathesis_finds_no_undocumented_response_and_no_request_that_breaks_a_member(site: Site) -> None:
    """`schemathesis.toml` configures the run. The names match the examples in the OpenAPI document."""
    site.api.log.listeners["orders-3.orders:1111"] = MemberIdentity(JOINER, "orders-3", 0, versions.KNOWN)
    await site.ask("POST", "/Accounts/CreateUser", {"username": "shop", "password": "battery staple"})
    await site.ask("POST", "/Queues/CreateQueue", {"name": "orders"})
    trying = await asyncio.create_subprocess_exec(
        SYBLINE.with_name("schemathesis"),
        *(
            "--config-file",
            "tests/unit/broker/rest/schemathesis.toml",
            "run",
            f"http://{HOST}:{site.port}/api/v1/openapi.json",
        ),
        *("--seed", str(SEED), "--header", f"Authorization: {site.headers['Authorization']}"),
        *("--header", "syb-vhost: %2F"),  # With a random name, no request would get beyond VHOST_NOT_FOUND.
        cwd=ROOT,
        env={"PYTHONPATH": str(ROOT), "NO_COLOR": "1"},
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
    )
    try:
        told, _ = await trying.communicate()
    finally:
        if trying.returncode is None:
            trying.kill()
            await trying.wait()
    print(told.decode())  # with the seed
    assert (trying.returncode, site.api.metrics.panics) == (0, 0)
    carried_out = {path for path, code in site.api.metrics.handled if code == "OK"}
    assert len(carried_out) > 35, "too few requests were right to say much"
