"""`POST /definitions` deletes only what a request clearly asks for."""

import pytest

from tests.broker.rest.rest_site import Site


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
async def test_an_unclear_request_deletes_nothing(site: Site, query: str, body: bytes | None) -> None:
    await site.create_queue("orders")
    assert (await site.ask("POST", f"/definitions?{query}", body)).status == 400
    assert site.api.log.machine.vhost(0).queue_names() == ["orders"]


async def test_only_the_sections_of_the_body_are_deleted_from(site: Site) -> None:
    await site.create_queue("orders")
    await site.publish("orders", "one")
    await site.api.add_user("ann")
    response = (await site.ask("POST", "/definitions?delete=1", {"queues": {}})).data
    assert response["changes"] == ["delete queue orders (with 1 message)"]
    assert response["warnings"][0].endswith("roles, users, settings")
    assert "ann" in site.api.log.machine.user_names()
