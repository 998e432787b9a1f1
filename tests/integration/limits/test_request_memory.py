"""A member with 256Mi gets the largest valid and the first invalid request of each kind (Z-7)."""

import asyncio
import base64
import contextlib
import json
import re
import urllib.error
import urllib.request
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import grpc
import pytest

from sybline import limits
from sybline.util.memory_budget import MAPPED_FILES_BYTES
from sybline.v1 import mq_pb2, queues_pb2, streams_pb2, vhosts_pb2
from tests.support.amqp import AmqpClient
from tests.support.client import Client, logged_in
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, STEADY, Cluster, Member
from tests.support.engines import engine_settings
from tests.support.memory_limit import memory_group, program_in
from tests.support.request_lists import FLOOD_BYTES, LISTS, METHODS, delimited
from tests.support.waiting import HANG_S

pytestmark = pytest.mark.integration
LIMIT_BYTES = 256 * limits.MIB
REFUSED_BYTES_MAX = 32 * limits.MIB  # What a request beyond a limit may add. Most of it is copies of its bytes.
ADMITTED_BYTES_MAX = 96 * limits.MIB
PUBLISH, BATCH = "/sybline.v1.Streams/Publish", "/MQ.MQEndpoints/SubmitBatchedMessages"


class Site:
    """The member, and a client of its administrator."""

    def __init__(self, member: Member, client: Client) -> None:
        assert member.process is not None
        self.member, self.client, self._process = member, client, Path(f"/proc/{member.process.pid}")

    @contextlib.contextmanager
    def costing(self, what: object, bytes_max: int = ADMITTED_BYTES_MAX) -> Iterator[None]:
        """Check the member's peak memory during the block."""
        (self._process / "clear_refs").write_text("5")  # resets the peak
        before = self._read_peak_bytes()
        yield
        assert self.member.is_running, f"killed by {what}"
        peak = self._read_peak_bytes()
        print(f"{what}: {peak // limits.MIB} MiB, +{(peak - before) // limits.MIB}")
        assert peak < LIMIT_BYTES, what
        assert peak - before < bytes_max, what

    def _read_peak_bytes(self) -> int:
        status = dict(re.findall(r"(\w+):\s+(\d+) kB", (self._process / "status").read_text()))
        return (int(status["VmHWM"]) - int(status["RssFile"])) * limits.KIB

    async def call(self, path: str, request: Any) -> list[bytes] | str:
        """Return the responses to one request, or the text of its error."""
        raw = request if isinstance(request, bytes) else request.SerializeToString()
        call = self.client.channel.stream_stream(path)(iter([raw]), metadata=self.client.metadata, timeout=HANG_S)
        try:
            return [each async for each in call]
        except grpc.aio.AioRpcError as error:
            if error.code().name in ("INTERNAL", "UNKNOWN", "UNAVAILABLE", "DEADLINE_EXCEEDED"):
                raise
            return str(error.details())

    async def post(self, port: int | None, path: str, body: Any) -> tuple[int, str]:
        """Return the status and the text of the response."""
        password = base64.b64encode(f"{ADMIN}:{ADMIN_PASSWORD}".encode()).decode()
        request = urllib.request.Request(
            f"http://127.0.0.1:{port}{path}",
            json.dumps(body, separators=(",", ":")).encode(),
            {"Authorization": f"Basic {password}", "Content-Type": "application/json"},
        )

        def send() -> tuple[int, str]:
            try:
                with urllib.request.urlopen(request, timeout=HANG_S) as response:
                    return response.status, response.read().decode()
            except urllib.error.HTTPError as error:
                with error:
                    return error.code, error.read().decode()

        return await asyncio.to_thread(send)


@pytest.fixture
async def site(tmp_path: Path, request: pytest.FixtureRequest) -> AsyncIterator[Site]:
    """Without cgroups the member only gets the watermark of its limit, and `costing` has to judge."""
    settings = STEADY | engine_settings(getattr(request, "param", "auto"))
    with (
        memory_group("requests", LIMIT_BYTES) as group,
        Cluster(tmp_path, members=1, settings=settings, amqp=True, management=True) as cluster,
    ):
        member = cluster[1]
        if group:
            member.program = program_in(group, member.program, tmp_path / "limited")
        else:
            mark = int(LIMIT_BYTES * limits.MEMORY_HIGH_MARK_RATIO_DEFAULT) + MAPPED_FILES_BYTES
            member.environment["SYBLINE_LIMITS__MEMORY_HIGH_MARK_BYTES"] = str(mark)
        await cluster.start_and_wait()
        async with await logged_in(member.address) as client:
            await client.create_queue("q", size=10_000_000)
            yield Site(member, client)


def path_of(method: Any) -> str:
    return f"/{method.containing_service.full_name}/{method.name}"


@pytest.mark.parametrize("site", ["auto", "grpcio"], indirect=True)
async def test_each_list_is_rejected_beyond_its_limit(site: Site) -> None:
    for listed in LISTS:
        with site.costing(f"{listed} at its limit"):
            await site.call(path_of(listed.method), listed.encode(listed.limit))
        with site.costing(f"{listed} beyond it", REFUSED_BYTES_MAX):
            queue = delimited(1, b"q") if listed.method.name in ("BatchAck", "BatchNack") else b""
            text = await site.call(path_of(listed.method), queue + listed.encode(listed.limit + 1))
        assert re.search(f"{listed.limit + 1} .*exceeds the limit of {listed.limit}$", str(text)), listed


@pytest.mark.parametrize("site", ["auto", "grpcio"], indirect=True)
async def test_floods_of_each_list_and_of_unknown_fields_are_not_decoded(site: Site) -> None:
    floods = [(each.method, each.path, each.flood) for each in LISTS]
    unknown = b"\xf8\x07\x00" * (FLOOD_BYTES // 3)
    floods += [(each, "unknown", lambda: unknown) for each in METHODS if each.name in ("Publish", "PublishMessage")]
    for method, field, flood in floods:
        with site.costing(f"{method.name}:{field}", REFUSED_BYTES_MAX):
            assert re.search(f"{field}.* exceeds the limit of", str(await site.call(path_of(method), flood())))


async def test_largest_frames_and_batches_are_answered(site: Site) -> None:
    half, sets = limits.FRAME_ROWS_MAX // 2, limits.HEADER_SETS_MAX
    rows = {"sizes": [1, 2] * half, "bodies": bytes(3 * half)}
    headers = [
        {"texts": {f"{name}": f"{at}" for name in range(limits.FRAME_HEADERS_MAX // sets)}} for at in range(sets)
    ]
    frames: dict[str, tuple[dict[str, Any], int]] = {
        "rows": ({"routing_keys": ["q"], **rows}, 0),
        "rejected rows": ({"routing_keys": ["missing"], **rows}, 1),
        "empty rows": ({"routing_keys": ["q"], "sizes": [0, 0] * half}, 1),
        "every other row": ({"routing_keys": ["q", "x" * 255], "key_numbers": [0, 1] * half, **rows}, half),
        "messages": ({"routing_keys": ["q"], "sizes": [1], "counts": [1 << 20], "bodies": bytes(1 << 20)}, 0),
        "headers": (
            {"routing_keys": ["q"], "sizes": [1] * sets, "bodies": bytes(sets)}
            | {"headers": headers, "header_numbers": range(sets)},
            0,
        ),
    }
    for what, (fields, refusals) in frames.items():
        with site.costing(what):
            raw = await site.call(PUBLISH, streams_pb2.PublishRequest(**fields))
        assert isinstance(raw, list), raw
        assert max(map(len, raw)) <= limits.MESSAGE_BYTES_MAX
        responses = list(map(streams_pb2.PublishResponse.FromString, raw))
        assert sum(len(each.refusals) for each in responses) == refusals, what
        assert [each.confirmed for each in responses if each.confirmed] == [responses[-1].confirmed]
    one, two = (
        delimited(1, mq_pb2.MessageInfo(routingKey="q", data=each).SerializeToString()) for each in (b"1", b"22")
    )
    with site.costing("batches at once"):
        batches = [site.call(BATCH, one * limits.ATOMIC_BATCH_MESSAGES_MAX) for _ in range(3)]
        assert await asyncio.gather(*batches) == [[b"\x08\x01"]] * 3
    with site.costing("batch of one message with a million fields"):
        assert "data must" in await site.call(BATCH, delimited(1, b"\x0a\1q\x78\0" * (FLOOD_BYTES // 5)))
    with site.costing("mixed batch"):
        assert "480000" in await site.call(BATCH, (one + two) * 240_000)


async def test_largest_administrative_requests_are_applied(site: Site) -> None:
    keys = [f"k{at}" for at in range(limits.CHANGES_PER_BATCH_MAX)]
    changes = vhosts_pb2.ApplyChangesRequest(changes=[{"bind_queue": {"name": "q", "routing_key": k}} for k in keys])
    with site.costing("changes"):
        assert await site.call("/sybline.v1.Vhosts/ApplyChanges", changes) == [b""]
    with site.costing("routing keys"):
        queue = queues_pb2.CreateQueueRequest(name="many", routing_keys=keys[: limits.LIST_ENTRIES_MAX])
        assert isinstance(await site.call("/sybline.v1.Queues/CreateQueue", queue), list)


async def test_json_is_counted_before_it_is_parsed(site: Site) -> None:
    rest, management, most = site.member.http_port, site.member.management_port, limits.REST_BATCH_MESSAGES_MAX
    batch, publish = "/api/v1/Messages/SubmitBatchedMessages", "/api/exchanges/%2F/amq.default/publish"
    message, flood = {"routingKey": "q", "data": "MQ=="}, [{}] * 1_800_000
    payload = {"routing_key": "q", "payload_encoding": "string", "payload": "x", "properties": {}}
    for port, path, body, status, text in (
        (rest, batch, {"messages": [message] * most}, 200, ""),
        (rest, "/api/v1/broker/submit/batch", {"messages": [message | {"encoding": "base64"}] * most}, 202, ""),
        (rest, batch, {"messages": [message] * (most + 1)}, 400, f"messages has {most + 1} entries"),
        (rest, batch, {"messages": flood}, 400, "it has 1800002"),
        (rest, batch, {"messages": [message | {"data": "\n" * 5_000_000}]}, 400, "base64"),
        (rest, "/api/v1/Queues/CreateQueue", {"routing_keys": ["k"] * 10_001}, 400, "routing_keys has 10001 entries"),
        (management, publish, payload | {"payload": "x" * 4_000_000}, 200, ""),
        (management, publish, payload | {"properties": {"headers": {"a": flood}}}, 400, "more than 100000 values"),
        (management, "/api/definitions", {"queues": [0] * limits.IMPORTED_ENTRIES_MAX}, 400, "queues[0]"),
        (management, "/api/definitions", {"queues": [0] * (limits.IMPORTED_ENTRIES_MAX + 1)}, 400, "it has 250001"),
        (management, "/api/definitions", {"queues": [0] * 8_000_000}, 400, "it has 8000002"),
    ):
        with site.costing(f"{path} {text}"):
            response = await site.post(port, path, body)
        assert response[0] == status, response
        assert text in response[1]


async def test_amqp_frame_bounds_its_tables(site: Site) -> None:
    client = AmqpClient(*await asyncio.open_connection("127.0.0.1", site.member.amqp_port))
    await client.log_in()
    tables: list[dict[str, Any]] = [{}] * ((limits.AMQP_FRAME_BYTES_MAX - 200) // 5)
    for headers, reply in (
        ({"tables": tables}, "basic.ack"),
        ({"CC": ["q"] * limits.COPY_KEYS_MAX}, "basic.ack"),
        ({"CC": ["q"] * (limits.COPY_KEYS_MAX + 1)}, "channel.close"),
        ({"CC": [""] * len(tables)}, "channel.close"),
    ):
        channel = await client.channel()
        await channel.call("confirm.select")
        with site.costing(f"AMQP {reply}", REFUSED_BYTES_MAX):
            channel.publish("q", b"x", headers=headers)
            assert (await channel.receive()).name == reply
    channel = await client.channel()
    with site.costing("AMQP binding", REFUSED_BYTES_MAX):
        reply_ = await channel.ask("queue.bind", queue="q", exchange="amq.headers", arguments={"tables": tables})
        assert reply_.name == "channel.close"
    await client.close()


async def test_listings_are_paged_by_size_and_unread_ones_are_bounded(site: Site) -> None:
    for queue in range(4):
        keys = [f"{queue}-{each}".ljust(255, "k") for each in range(5_000)]
        await site.call(
            "/sybline.v1.Queues/CreateQueue", queues_pb2.CreateQueueRequest(name=f"big-{queue}", routing_keys=keys)
        )
    path, request = "/sybline.v1.Queues/ListQueues", queues_pb2.ListQueuesRequest(prefix="big", page_size=1_000)
    for queue in range(4):
        [page] = map(queues_pb2.ListQueuesResponse.FromString, await site.call(path, request))
        assert ([each.name for each in page.queues], bool(page.next_page_token)) == ([f"big-{queue}"], queue < 3)
        request.page_token = page.next_page_token
    request.page_token = ""
    with site.costing("100 listings at once", REFUSED_BYTES_MAX):
        responses = await asyncio.gather(*(site.call(path, request) for _ in range(100)), return_exceptions=True)
    assert all(isinstance(each, list) or "sending listings" in str(each) for each in responses)
    assert isinstance(await site.call(path, request), list)


async def test_routing_keys_of_a_queue_are_shown_only_while_their_copies_fit(site: Site) -> None:
    calls = [("/sybline.v1.Queues/GetQueue", queues_pb2.GetQueueRequest(name="q"))] * 2
    calls += [("/sybline.v1.Queues/UpdateQueue", queues_pb2.UpdateQueueRequest(name="q", limits={}))] * 2
    for percent in range(10, 101, 10):
        keys = (f"{percent}-{each}".ljust(255, "k") for each in range(limits.BINDINGS_MAX // 10 - 1))
        changes = vhosts_pb2.ApplyChangesRequest(
            changes=[{"bind_queue": {"name": "q", "routing_key": k}} for k in keys]
        )
        assert await site.call("/sybline.v1.Vhosts/ApplyChanges", changes) == [b""]
        if percent not in (50, 70, 100):
            continue
        with site.costing(f"{percent}% of all bindings over REST", LIMIT_BYTES):
            status, text = await site.post(site.member.http_port, "/api/v1/Queues/GetQueue", {"name": "q"})
        assert status == 200 or (percent > 50 and "memory for a response" in text)
        with site.costing(f"{percent}% over gRPC", LIMIT_BYTES):
            responses = await asyncio.gather(*(site.call(*each) for each in calls), return_exceptions=True)
        # This client accepts only 4 MiB.
        assert all(re.search("larger than max|limit reached: memory for", str(each)) for each in responses)
