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


async def test_export_can_be_edited_and_applied(site: Site) -> None:
    await site.ask("POST", "/definitions", {"queues": {"q": {"max_messages": 5, "max_attempts": 3}}})
    file = (await site.ask("GET", "/definitions")).data
    queue = file["queues"]["q"]
    file["queues"]["copy"] = queue | {"max_attempts": 4}
    queue["max_messages"] *= 2
    del queue["max_attempts"]
    file["settings"]["queues.max_messages"] = 77
    assert (await site.ask("POST", "/definitions", file)).status == 200
    assert (await site.ask("POST", "/definitions", file)).data == {"changes": []}
    after = (await site.ask("GET", "/definitions")).data
    found = {name: (each["max_messages"], each.get("max_attempts")) for name, each in after["queues"].items()}
    assert (found, after["settings"]["queues.max_messages"]) == ({"q": (10, None), "copy": (5, 4)}, 77)


async def test_file_may_have_the_old_names_of_limits_unless_they_conflict(site: Site) -> None:
    async def apply(**limits: int) -> int:
        return (await site.ask("POST", "/definitions", {"queues": {"q": limits}})).status

    assert [await apply(messages=6, max_messages=7), await apply(messages=5, max_messages=5, deliveries=3)] == [
        400,
        200,
    ]
    queue = (await site.ask("GET", "/definitions")).data["queues"]["q"]
    assert (queue["max_messages"], queue["max_attempts"]) == (5, 3)


async def test_duration_with_a_capital_m_returns_a_warning_each_time(site: Site) -> None:
    for _ in range(2):
        response = await site.ask("POST", "/definitions?dry_run=1", {"queues": {"q": {"message_ttl_ms": "6M"}}})
        assert response.data["warnings"][0].startswith("6M is read as 6m")
