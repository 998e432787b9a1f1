"""The commands for streams, and their effect on running readers."""

import asyncio
import json
import os
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

import sybline
from sybline.telemetry.stream_metrics import ReadCounts, render_stream_metrics
from sybline.v1 import messaging_pb2
from tests.support.admin_cli import Typed, ask
from tests.support.api_server import Api
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, SYBLINE, parse_metrics
from tests.support.python_client import connect

pytestmark = pytest.mark.slow


@pytest.fixture
async def broker(api: Api, typed: Typed) -> AsyncIterator[sybline.Broker]:
    assert (await typed("queues create s --type stream --retention 1m"))[0] == 0
    async with connect(api) as connected:
        for body in (b"a", b"b", b"c"):
            await connected.publish("s", body, {"h": "v"}, priority=2)
            api.log.advance(10)
        yield connected


async def consume(api: Api, flags: str) -> bytes:
    command = "consume", "s", *flags.split(), "--server", api.address, "--user", ADMIN
    environment = os.environ | {"SYB_PASSWORD": ADMIN_PASSWORD}
    process = await asyncio.create_subprocess_exec(SYBLINE, *command, stdout=asyncio.subprocess.PIPE, env=environment)
    printed, _ = await process.communicate()
    assert process.returncode == 0
    return printed


async def test_named_reader_resumes_at_its_offset_and_can_be_listed_reset_and_deleted(
    api: Api, broker: sybline.Broker, typed: Typed
) -> None:
    assert await consume(api, "--from first --reader r --count 2") == b"a\nb\n"
    assert (await typed("readers list s"))[1].splitlines()[1].split()[:3] == ["r", "2", "1"]
    assert json.loads(await consume(api, "--reader r --output json"))["offset"] == 2
    assert await typed("readers reset s r --to 25s") == (0, "reader r continues at offset 1")
    assert "has no reader" in (await typed("readers reset s typo --to first"))[1]
    assert await typed("readers delete s r --yes") == (0, "reader r is deleted")
    assert await typed("readers list s") == (0, "no named readers")


async def test_running_stream_reader_obeys_an_offset_reset_and_stops_when_its_permission_is_revoked(
    api: Api, broker: sybline.Broker, typed: Typed
) -> None:
    await api.add_user("ann")
    async with broker.consume("s", start="last", reader="r", prefetch=1) as reader:
        last = await anext(reader)
        await typed("readers reset s r --to first")
        last.ack()
        assert (await anext(reader)).offset == 0
    async with broker.consume("s", start="first", prefetch=1) as reader:
        first = await anext(reader)
        await typed("queues allow s --consume ann")
        first.ack()
        with pytest.raises(sybline.PermissionDeniedError):
            await anext(reader)


def scrape(api: Api) -> dict[str, float]:
    turns, machine = api.server.services.streams.turns, api.log.machine
    counts = ReadCounts(turns.delivered, turns.missed, turns.skipped)
    return parse_metrics(
        render_stream_metrics(machine, machine.queue_stats(), counts, api.log.now_ms(), grace_ms=600_000)
    )


@pytest.mark.parametrize("ending", ["time", "administrator", "disk"])
@pytest.mark.usefixtures("broker")
async def test_shortened_retention_deletes_messages_only_after_a_grace_period_or_a_manual_trim_or_on_low_disk(
    api: Api, typed: Typed, ending: str
) -> None:
    await typed("queues update s --retention 1d")
    assert "deletes 3 messages within 10 min" in (await typed("queues update s --retention 15s --yes"))[1]
    api.log.advance(599)
    await api.server.services.streams.end_retention_grace_periods(is_disk_low=False)
    assert scrape(api)['sybline_stream_pending_deletion_messages{queue="s"}'] == 3
    if ending == "administrator":
        assert await typed("queues trim s --yes") == (0, "3 messages deleted")
    api.log.advance(ending == "time")
    await api.server.services.streams.end_retention_grace_periods(is_disk_low=ending == "disk")
    api.log.advance(0)
    assert scrape(api)['sybline_stream_messages{queue="s"}'] == 0


async def test_lagging_reader_is_reported_before_and_after_retention_deletes_unread_messages(
    api: Api, broker: sybline.Broker, typed: Typed
) -> None:
    async with broker.consume("s", start="first", reader="r", prefetch=1) as reader:
        await (await anext(reader)).reject()
    assert scrape(api)['sybline_stream_skipped_messages_total{queue="s"}'] == 1
    assert "trouble" not in (await typed("queues show s"))[1]
    api.log.advance(25)
    assert "Reader r lags by 2 messages, or 75% of the retention" in (await typed("queues show s"))[1]
    assert scrape(api)['sybline_stream_reader_retention_ratio{queue="s",reader="r"}'] == 0.75
    api.log.advance(15)
    assert "reader overtaken" in (await typed("queues show s"))[1]
    assert scrape(api)['sybline_stream_reader_missed_messages{queue="s",reader="r"}'] == 1


async def test_closing_an_unnamed_stream_reader_does_not_increase_the_skipped_messages_metric(
    api: Api, broker: sybline.Broker
) -> None:
    async with broker.consume("s", start="first") as reader:
        await (await anext(reader)).ack()
    assert scrape(api)['sybline_stream_skipped_messages_total{queue="s"}'] == 0


async def test_unread_messages_deleted_by_retention_are_reported_as_missed_to_the_reader_and_in_metrics(
    api: Api, broker: sybline.Broker
) -> None:
    async with broker.consume("s", start="first", reader="r", prefetch=1) as reader:
        first = await anext(reader)
        api.log.advance(45)
        await first.ack()
        assert ((await anext(reader)).offset, reader.missed) == (2, 1)
    page = scrape(api)
    assert page['sybline_stream_trimmed_messages_total{queue="s"}'] == 2
    assert page['sybline_stream_missed_messages_total{queue="s"}'] == 1
    assert page['sybline_stream_reader_lag_messages{queue="s",reader="r"}'] == 1
    request = messaging_pb2.FetchMessagesRequest(queue="s", stream={"start": "0"})
    assert (await ask(api.address, "Messaging.FetchMessages", request)).missed == 2


async def test_replay_copies_stream_messages_to_a_queue_without_duplicates_and_stops_when_it_is_full(
    broker: sybline.Broker, typed: Typed
) -> None:
    await broker.create_queue("q", max_messages=2)
    assert await typed("queues replay s q --from 25s --until 15s") == (
        0,
        "1 message replayed into q, including any that it still had",
    )
    assert "no message in that range" in (await typed("queues replay s q --from 99"))[1]
    status, printed = await typed("queues replay s q --from first --timeout 3")
    assert status == 1
    assert "continue with --from 2 --until 3" in printed
    async with broker.consume("q", prefetch=2) as worker:
        got = [await anext(worker) for _ in range(2)]
    assert [(each.body, each.headers["h"], each.priority) for each in got] == [(b"b", "v", 2), (b"a", "v", 2)]


async def test_stream_queue_supports_show_peek_and_definitions_export_but_not_purge_or_a_type_change(
    broker: sybline.Broker, typed: Typed, tmp_path: Path
) -> None:
    assert "0 to 2" in (await typed("queues show s"))[1]
    assert [line.split()[0] for line in (await typed("queues peek s --from 25s"))[1].splitlines()] == [
        "OFFSET",
        "1",
        "2",
    ]
    assert "does not support a purge" in (await typed("queues purge s --yes"))[1]
    exported, _ = json.JSONDecoder().raw_decode((await typed("definitions export --output json"))[1])
    (file := tmp_path / "d.json").write_text(json.dumps({"queues": {"s": {}}}))
    assert "type cannot change" in (await typed(f"definitions apply {file}"))[1]
    before = await broker.queue_info("s")
    await broker.delete_queue("s")
    file.write_text(json.dumps({"queues": exported["queues"]}))
    assert (await typed(f"definitions apply {file}"))[0] == 0
    after = await broker.queue_info("s")
    assert (after.queue_type, after.options) == ("stream", before.options)


async def test_a_redrive_from_a_stream_is_rejected(broker: sybline.Broker, typed: Typed) -> None:
    await broker.create_queue("q", dead_letter_routing_key="s")
    status, printed = await typed("queues redrive s --to q")
    assert (status, "replay" in printed) == (1, True), printed


async def test_max_age_policy_adds_no_default_length_limit_to_a_stream_queue(api: Api, typed: Typed) -> None:
    assert (await typed("queues create s --type stream"))[0] == 0
    assert (await typed('policies set p s {"max-age":"1h"}'))[0] == 0
    shown = (await typed("queues show s"))[1]
    assert "retention 1h" in shown
    assert "100,000,000" not in shown
    assert "5 messages" in (await typed("queues update s --max-messages 5"))[1]


async def test_retention_change_reports_what_it_deletes(broker: sybline.Broker, typed: Typed, tmp_path: Path) -> None:
    loss = "the retention of stream s deletes 2 messages after a grace period of 10m"
    (file := tmp_path / "cluster.yaml").write_text("policies: {p: {pattern: s, definition: {max-age: 15s}}}")
    assert loss in (await typed("queues update s --retention 15s --dry-run"))[1]
    for command in (f"definitions diff {file}", 'policies set p s {"max-age":"15s"} --dry-run'):
        shown = (await typed(command))[1]
        assert (loss in shown, "policy p applies to 1 queue: s" in shown) == (True, True), shown
    assert await typed("policies list") == (0, "no policies")
    assert loss in (await typed(f"definitions apply {file}"))[1]
    assert "can never apply" in (await typed('policies set both s {"max-age":"1h","max-length":5}'))[1]
    await broker.create_queue("q", queue_type="classic")
    await broker.publish_many("q", [b"x"] * 5)
    shown = (await typed('policies set cap q {"max-length":2,"expires":60000}'))[1]
    assert ("q is 3 messages above its limit" in shown, "q expires with its 5 messages" in shown) == (True, True), shown


async def test_change_that_drops_parked_dead_letters_reports_them(broker: sybline.Broker, typed: Typed) -> None:
    await broker.create_queue("q", dead_letter_routing_key="nowhere")
    await broker.publish_many("q", [b"x"] * 3)
    async with broker.consume("q") as consumer:
        for _ in range(3):
            await (await anext(consumer)).reject()
    assert "no message is deleted" in (await typed("queues update q --max-messages 50 --dry-run"))[1]
    shown = (await typed("queues update q --drop-unroutable-dead-letters --dry-run"))[1]
    assert "queue q deletes up to 3 messages at once" in shown


async def test_lowered_retention_counts_the_excess_within_one_segment(
    api: Api, broker: sybline.Broker, typed: Typed
) -> None:
    await broker.create_queue("t", queue_type="stream")
    await broker.publish_many("t", [bytes(1000)] * 100)
    assert "stream t deletes 90 messages" in (await typed("queues update t --retention-bytes 10000 --yes"))[1]
    assert scrape(api)['sybline_stream_pending_deletion_messages{queue="t"}'] == 90


async def test_messages_that_outlive_the_retention_during_its_grace_period_are_counted(
    api: Api, broker: sybline.Broker, typed: Typed
) -> None:
    await broker.create_queue("t", queue_type="stream")
    await broker.publish_many("t", [b"x"] * 7)
    assert "stream t deletes 7 messages" in (await typed("queues update t --retention 5min --yes"))[1]
    assert scrape(api)['sybline_stream_pending_deletion_messages{queue="t"}'] == 7
    assert "stream t deletes 7 messages" in (await typed("queues update t --retention 6min --dry-run"))[1]
    assert "no message is deleted" in (await typed("queues update t --retention 1h --dry-run"))[1]
