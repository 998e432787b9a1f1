"""Reading a stream with FetchMessages and its cursors."""

from typing import Any

import pytest

from sybline.state_machine.commands import DeleteQueue
from tests.support.queue_definitions import stream_declaration
from tests.unit.broker.rest.rest_site import RestAnswer, Site


@pytest.fixture(autouse=True)
async def ledger(site: Site) -> None:
    await create_ledger(site)


async def create_ledger(site: Site) -> None:
    site.api.log.apply(stream_declaration(site.api.admin, "ledger"))
    await site.publish("ledger", "a", "b", "c")


async def fetch(site: Site, cursor: str = "", **stream: Any) -> RestAnswer:
    request = {"queue": "ledger", "max_messages": 2, "cursor": cursor, "stream": {"start": "first", **stream}}
    return await site.ask("POST", "/Messaging/FetchMessages", request)


def offsets(response: RestAnswer) -> list[int]:
    assert response.status == 200, response.text
    return [int(each["offset"]) for each in response.data["messages"]]


async def test_fetch_resumes_from_a_response_cursor_or_a_message_cursor(site: Site) -> None:
    first = await fetch(site)
    second = await fetch(site, first.data["cursor"])
    assert (offsets(first), offsets(second)) == ([0, 1], [2])
    assert offsets(await fetch(site, second.data["cursor"])) == []
    assert offsets(await fetch(site, first.data["messages"][0]["cursor"])) == [1, 2]


async def test_named_readers_offset_is_committed_only_when_its_next_fetch_sends_the_cursor(site: Site) -> None:
    await fetch(site, reader="billing")
    repeated = await fetch(site, reader="billing")
    assert offsets(repeated) == [0, 1]
    await fetch(site, repeated.data["cursor"], reader="billing")
    assert offsets(await fetch(site, reader="billing")) == [2]


async def test_replaced_reader_is_fenced_and_cannot_ack(site: Site) -> None:
    replaced = await fetch(site, reader="billing")
    await fetch(site, reader="billing")
    assert (await fetch(site, replaced.data["cursor"], reader="billing")).data["reason"] == "READER_FENCED"
    assert offsets(await fetch(site, reader="billing")) == [0, 1]


async def test_invalid_cursors_are_rejected(site: Site) -> None:
    cursor = (await fetch(site)).data["cursor"]
    beyond_the_end = cursor.replace("-2-", "-4-")
    for invalid, reader in (("nonsense", ""), (cursor, "billing"), (beyond_the_end, "")):
        response = await fetch(site, invalid, reader=reader)
        assert (response.status, response.data.get("field")) == (400, "cursor"), invalid


async def test_cursor_of_a_deleted_stream_cannot_read_a_new_stream_with_the_same_name(site: Site) -> None:
    cursor = (await fetch(site)).data["cursor"]
    site.api.log.apply(DeleteQueue(site.api.admin, "ledger"))
    await create_ledger(site)
    assert (await fetch(site, cursor)).status == 404
