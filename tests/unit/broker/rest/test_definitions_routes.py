"""`POST /definitions` changes and deletes only what a request clearly asks for."""

import pytest

from tests.unit.broker.rest.rest_site import Site


@pytest.mark.slow
@pytest.mark.parametrize(
    ("query", "body"),
    [
        *(("delete=1", body) for body in (None, b" ", b"{}", b"null", b"[]", b"false", b'{"queues": null}')),
        ("delete=1", b'{"queues": {"orders": {}}, "queues": {}}'),
        ("delete=1", b"queues: {}"),
        *((f"delete=1&{more}", b'{"queues": {}}') for more in ("dry-run=1", "dry_run", "dry_run=1&dry_run=0")),
    ],
)
async def test_definitions_delete_with_an_empty_or_malformed_body_or_query_returns_400_and_deletes_nothing(
    site: Site, query: str, body: bytes | None
) -> None:
    await site.create_queue("orders")
    assert (await site.ask("POST", f"/definitions?{query}", body)).status == 400
    assert site.api.log.machine.vhost(0).queue_names() == ["orders"]


async def test_deletion_affects_only_sections_present_in_the_body(site: Site) -> None:
    await site.create_queue("orders")
    await site.publish("orders", "one")
    await site.api.add_user("ann")
    response = (await site.ask("POST", "/definitions?delete=1", {"queues": {}})).data
    assert response["changes"] == ["delete queue orders (with 1 message)"]
    assert response["warnings"][0].endswith("roles, users, settings")
    assert "ann" in site.api.log.machine.user_names()


@pytest.mark.parametrize(("length", "attempts"), [("messages", "deliveries"), ("max_messages", "max_attempts")])
async def test_export_edit_and_apply_work_with_old_and_new_limit_field_names(
    site: Site, length: str, attempts: str
) -> None:
    await site.ask("POST", "/definitions", {"queues": {"q": {length: 5, attempts: 3}}})
    file = (await site.ask("GET", "/definitions")).data
    queue = file["queues"]["q"]
    file["queues"]["copy"] = queue | {attempts: 4}
    queue[length] *= 2
    del queue[attempts]
    file["settings"][f"queues.{length}"] = 77
    assert (await site.ask("POST", "/definitions", file)).status == 200
    assert (await site.ask("POST", "/definitions", file)).data == {"changes": []}
    after = (await site.ask("GET", "/definitions")).data
    found = {name: (each[length], each.get(attempts)) for name, each in after["queues"].items()}
    assert (found, after["settings"][f"queues.{length}"]) == ({"q": (10, None), "copy": (5, 4)}, 77)


async def test_old_field_names_may_be_omitted_but_must_not_conflict(site: Site) -> None:
    await site.ask("POST", "/definitions", {"queues": {"q": {"max_messages": "no limit", "max_attempts": 3}}})
    queue = (await site.ask("GET", "/definitions")).data["queues"]["q"]
    for edit in ({"messages": 6, "max_messages": 7}, {"exported_limits": "5"}):
        assert (await site.ask("POST", "/definitions", {"queues": {"q": queue | edit}})).status == 400
    del queue["messages"], queue["deliveries"]
    assert (await site.ask("POST", "/definitions", {"queues": {"q": queue}})).data == {"changes": []}


async def test_duration_with_a_capital_m_returns_a_warning_each_time(site: Site) -> None:
    for _ in range(2):
        response = await site.ask("POST", "/definitions?dry_run=1", {"queues": {"q": {"message_ttl_ms": "6M"}}})
        assert response.data["warnings"][0].startswith("6M is read as 6m")
