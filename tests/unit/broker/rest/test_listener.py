"""REST's ports: how many connections they take, which of them serves REST, and how they stop."""

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from sybline import limits
from sybline.app import MemberProcess
from sybline.config import load_settings
from tests.support.connections import Connection, dialled, dialled_often
from tests.support.ports import free_port
from tests.support.waiting import wait_for, wait_until
from tests.unit.broker.rest.rest_site import HOST, RestAnswer, Site, request, serving_rest

pytestmark = pytest.mark.slow

IS_LEADER = b"GET /api/v1/info/isLeader HTTP/1.1\r\nhost: x\r\n\r\n"


async def read_response(connection: Connection) -> RestAnswer:
    reader, _ = connection
    first, *lines = (await reader.readuntil(b"\r\n\r\n")).decode().strip().split("\r\n")
    headers = dict(line.split(": ", 1) for line in lines)
    body = await reader.readexactly(int(headers["content-length"]))
    return RestAnswer(int(first.split()[1]), body.decode(), headers)


async def test_hundreds_of_long_polls_get_their_messages() -> None:
    polls = limits.HTTP_CONNECTIONS_MAX + 72
    async with serving_rest(capacity=polls + 10) as site, dialled_often(site.port, polls) as connections:
        await site.create_queue("orders")
        for _, writer in connections:
            writer.write(site.long_poll("orders"))
        await wait_for(lambda: site.waiting_fetches == polls, what="all fetches wait")
        await site.publish("orders", *["x"] * polls)
        responses = await asyncio.gather(*map(read_response, connections))
    assert [(each.status, len(each.data)) for each in responses] == [(200, 1)] * polls


async def test_connections_beyond_the_limit_get_503_while_existing_ones_are_served(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(limits, "HTTP_CONNECTIONS_MAX", 2)
    monkeypatch.setattr(limits, "HTTP_OVERFLOW_S_MIN", 600)
    async with serving_rest(capacity=3) as site:
        await wait_for(lambda: not site.connections, what="the connection of the login has closed")
        async with dialled_often(site.port, 3) as older:
            async with dialled_often(site.port, 20) as burst:
                for _, writer in burst:
                    writer.write(IS_LEADER)
                for response in await asyncio.gather(*map(read_response, burst)):
                    assert (response.status, response.headers["retry-after"]) == (503, "1")
                    assert "rest.max_connections" in response.data["message"]
            assert (await request(site.port, "GET", "/livez")).status == 200
            for connection in older:
                connection[1].write(IS_LEADER)
                assert (await read_response(connection)).status == 200
        await wait_for(lambda: not site.connections, what="the slots are free")
        assert (await site.ask("GET", "/info/isLeader")).status == 200


async def test_connection_above_the_limit_is_served_once_a_slot_is_free() -> None:
    async with serving_rest(capacity=1) as site:
        await wait_for(lambda: not site.connections, what="the connection of the login has closed")
        async with dialled(site.port) as (_, first), dialled(site.port) as second:
            await wait_for(lambda: site.connections == 2, what="both are accepted")
            first.close()
            await wait_for(lambda: site.connections == 1, what="the first has closed")
            second[1].write(IS_LEADER)
            assert (await read_response(second)).status == 200


async def test_idle_connection_is_evicted_for_a_new_request_at_the_connection_limit() -> None:
    async with serving_rest(capacity=2) as site:
        await wait_for(lambda: not site.connections, what="the connection of the login has closed")
        async with dialled(site.port) as used, dialled(site.port) as leaked:
            for connections in ((used, leaked), (used,)):
                for connection in connections:
                    connection[1].write(IS_LEADER)
                    await read_response(connection)
                site.server._check_progress()
            assert (await site.ask("GET", "/info/isLeader")).status == 200
            assert await leaked[0].read() == b""
            used[1].write(IS_LEADER)
            assert (await read_response(used)).status == 200


async def test_a_shutdown_waits_for_requests_in_flight_and_rejects_new_ones(site: Site) -> None:
    await site.create_queue("orders")
    site.api.log.released.clear()
    proposed = len(site.api.log.proposed)
    publishing = asyncio.create_task(site.publish("orders", "x"))
    await wait_for(lambda: len(site.api.log.proposed) > proposed, what="the publish is proposed")
    draining = asyncio.create_task(site.rest.requests.drain(600))
    late = await site.ask("GET", "/info/isLeader")
    assert (late.status, late.data["message"], draining.done()) == (503, "this member is shutting down", False)
    site.api.log.released.set()
    await asyncio.gather(publishing, draining)


@asynccontextmanager
async def running_member(directory: Path, http_port: int) -> AsyncIterator[MemberProcess]:
    listen = {"host": HOST, "http_port": http_port, "grpc_port": free_port(), "peer_port": free_port()}
    settings = {
        "development": True,
        "member": {"data_dir": str(directory / "data")},
        "listen": listen,
        "grpc": {"drain_s": 0},
    }
    (directory / "sybline.yaml").write_text(json.dumps(settings))
    member = MemberProcess(load_settings(directory / "sybline.yaml", {}))
    await member.start()
    try:
        yield member
    finally:
        await member.stop()


async def test_rest_has_its_own_port_and_a_reload_can_disable_it_on_the_metrics_port(tmp_path: Path) -> None:
    http, rest = free_port(), free_port()
    optional = tmp_path / "sybline.yaml.optional"
    optional.write_text(f"listen: {{rest_port: {rest}}}")

    async def statuses(port: int) -> list[int]:
        return [(await request(port, "GET", path)).status for path in ("/api/v1/openapi.json", "/livez", "/metrics")]

    async def is_closed() -> bool:
        return await statuses(http) == [403, 200, 200]

    async with running_member(tmp_path, http) as member:
        assert (await statuses(http), await statuses(rest)) == ([200, 200, 200], [200, 200, 404])
        optional.write_text(f"listen: {{rest_port: {rest}}}\nrest: {{on_http_port: false}}")
        member.reload()
        await wait_until(is_closed, what="REST has left the HTTP port")
        assert f"use port {rest}" in (await request(http, "POST", "/api/v1/login")).data["message"]
        assert await statuses(rest) == [200, 200, 404]
    with pytest.raises(ConnectionRefusedError):
        await request(rest, "GET", "/livez")


@pytest.mark.parametrize("path", ["/", "/api/v1", "/api/v1/"])
async def test_root_paths_link_to_the_api_explorer_and_the_openapi_document(site: Site, path: str) -> None:
    links = (await request(site.port, "GET", path)).data
    assert [(await request(site.port, "GET", links[name])).status for name in ("try", "openapi")] == [200, 200]
