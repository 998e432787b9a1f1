"""Clients that outlive a restore, a quorum recovery or a rollback of the disks (docs/reference/backups.md)."""

import shutil
import signal
import subprocess
import sys
from collections.abc import AsyncIterator, Iterator
from contextlib import ExitStack, asynccontextmanager, contextmanager
from pathlib import Path
from typing import Any
from urllib.parse import quote

import grpc
import pytest
from amqp import Message

import sybline
from sybline.celery.revocations.stream import RevocationStream
from sybline.replication.recovery.forced_configuration import make_sole_voter
from sybline.replication.recovery.inspection import read_survivor
from sybline.storage.files import RealFiles
from sybline.v1 import messaging_pb2, messaging_pb2_grpc, queues_pb2, queues_pb2_grpc, streams_pb2, streams_pb2_grpc
from tests.support import releases, tenants
from tests.support.backups import Store, succeeded
from tests.support.celery_apps import connected_app
from tests.support.channels import open_channel
from tests.support.client import logged_in
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, CHANNEL_OPTIONS, STEADY, Cluster
from tests.support.waiting import HANG_S, wait_for, wait_until

pytestmark = pytest.mark.integration

EVENTS = ("restart", "restore", "recovery", "rollback")
RESUMABLE = ("syb-resumable", "true")
# It prints each body, and the reason of the error that ends it. It acks those of the queue "jobs" on a line of input.
CONSUMER = """
import sys, sybline
url, queue, reader = sys.argv[1:]
options = {} if queue == "jobs" else {"start": "first", "reader": reader}
try:
    with sybline.connect(url).blocking() as broker, broker.consume(queue, **options) as consumer:
        held = []
        for message in consumer:
            print(message.body.decode(), flush=True)
            if options:
                message.ack()
            elif message.body.startswith(b"lost"):
                held.append(message)
            elif message.body == b"new-14":
                for each in held:
                    each.ack()
                message.ack()
                break
except sybline.BrokerError as error:
    print(error.reason, flush=True)
"""


def labels(label: str, count: int) -> list[str]:
    return [f"{label}-{number}" for number in range(count)]


class Disaster:
    """A member that is saved, and later goes back to that moment. After a restart, it has lost nothing."""

    def __init__(self, cluster: Cluster, event: str) -> None:
        self.cluster, self.event, self.member = cluster, event, cluster[1]
        self.url = f"sybline://{ADMIN}:{quote(ADMIN_PASSWORD)}@{self.member.address}"
        self._saved = cluster.directory / "saved"

    async def save(self) -> None:
        if self.event == "restore":
            await Store(str(self._saved)).backup(self.cluster)
        else:  # As a volume snapshot.
            shutil.rmtree(self._saved, ignore_errors=True)
            self.member.pause()
            shutil.copytree(self.member.data_dir, self._saved)
            self.member.resume()

    def damage(self, body: bytes) -> None:
        """Destroy the saved log entry that has this body."""
        [path] = [each for each in self._saved.rglob("*") if each.is_file() and body in each.read_bytes()]
        path.write_bytes(path.read_bytes().replace(body, bytes(len(body))))

    async def strike(self) -> None:
        self.member.kill()
        if self.event != "restart":
            shutil.rmtree(self.member.data_dir)
        if self.event == "restore":
            succeeded(await Store(str(self._saved)).restore(self.member))
        elif self.event != "restart":
            shutil.copytree(self._saved, self.member.data_dir)
        if self.event == "recovery":
            make_sole_voter(RealFiles(), read_survivor(RealFiles(), self.member.data_dir))
        await self.cluster.start_and_wait()

    async def fetch(self, queue: str = "ledger", **fields: Any) -> Any:
        async with await logged_in(self.member.address) as client:
            return await tenants.call(client, "", "FetchMessages", queue=queue, **fields)

    async def read_ids(self) -> dict[bytes, bytes]:
        """Return the 16-byte ids in the queue "jobs" by body, and leave the messages there."""
        async with await logged_in(self.member.address) as client:
            ids = {body: each for each, body in await client.fetch("jobs", 100)}
            await client.batch_nack("jobs", list(ids.values()))
        return ids

    async def read_incarnation(self, *metadata: tuple[str, str], **options: Any) -> int:
        """Open a reader as a program does that is written with grpc.aio."""
        async with await logged_in(self.member.address) as client:
            call = streams_pb2_grpc.StreamsStub(client.channel).Consume(metadata=(*client.metadata, *metadata))
            await call.write(streams_pb2.ConsumeRequest(queue="ledger", subscription="own", stream=options))
            return int((await call.read()).stream.incarnation)

    @contextmanager
    def consumer(self, python: Path | str, queue: str, reader: str = "") -> Iterator[tuple[Any, Path]]:
        output = self.cluster.directory / f"{queue}-{reader}-{python == sys.executable}"
        with output.open("w") as file:
            process = subprocess.Popen([python, "-P", "-c", CONSUMER, self.url, queue, reader], stdout=file)
        try:
            yield process, output
        finally:
            process.kill()
            process.wait()


@asynccontextmanager
async def facing(event: str, directory: Path) -> AsyncIterator[Disaster]:
    with Cluster(directory, members=1, settings=STEADY, amqp=True) as cluster:
        await cluster.start_and_wait()
        yield Disaster(cluster, event)


async def wait_for_line(output: Path, *lines: str) -> list[str]:
    await wait_for(lambda: set(lines) & set(output.read_text().split()), what=f"{lines} in {output.name}")
    return output.read_text().split()


async def publish(broker: sybline.Broker, key: str, label: str, count: int) -> None:
    for each in labels(label, count):
        await broker.publish(key, each.encode())


@pytest.mark.parametrize("event", EVENTS)
async def test_running_clients_skip_no_message_and_ack_no_other_one(tmp_path: Path, event: str) -> None:
    pythons = [sys.executable, releases.installed().python]
    async with facing(event, tmp_path) as disaster, sybline.connect(disaster.url) as broker:
        await broker.create_queue("ledger", key="all", queue_type="stream")
        await broker.create_queue("jobs", key="all")
        with ExitStack() as stack:
            named = [
                stack.enter_context(disaster.consumer(each, "ledger", f"r{at}")) for at, each in enumerate(pythons)
            ]
            unnamed = [stack.enter_context(disaster.consumer(each, "ledger")) for each in pythons]
            worker = stack.enter_context(disaster.consumer(sys.executable, "jobs"))
            everybody = [*named, *unnamed, worker]
            await publish(broker, "all", "saved", 3)
            for _, output in everybody:
                await wait_for_line(output, "saved-2")
            await disaster.save()
            await publish(broker, "all", "lost", 10)
            for process, output in everybody:
                await wait_for_line(output, "lost-9")
                process.send_signal(signal.SIGSTOP)  # The sender is back first.
            await disaster.strike()
            await publish(broker, "all", "new", 15)  # Its producer has numbers that the cluster has lost.
            for process, _ in everybody:
                process.send_signal(signal.SIGCONT)
            for each in everybody:
                lines = await wait_for_line(each[1], "new-14", "HISTORY_CHANGED")
                fails = each in unnamed and event != "restart"
                expected = ["HISTORY_CHANGED"] if fails else labels("new", 15)
                assert [line for line in lines if not line.startswith(("saved", "lost"))] == expected, each[1].name
            await wait_for(lambda: worker[0].poll() is not None, what="the end of the worker")
        async with await logged_in(disaster.member.address) as client:
            left = [each.decode() for each in await client.drain("jobs")]
        assert sorted(each for each in left if each.startswith("new")) == sorted(labels("new", 14))


@pytest.mark.parametrize("event", EVENTS)
async def test_cursors_of_a_lost_history_are_rejected(tmp_path: Path, event: str) -> None:
    async def call(method: str, request: Any) -> Any:
        address = disaster.member.address
        stub = messaging_pb2_grpc.MessagingStub if method == "FetchMessages" else queues_pb2_grpc.QueuesStub
        async with await logged_in(address) as client, open_channel(address, CHANNEL_OPTIONS, None) as channel:
            return await getattr(stub(channel), method)(request, metadata=client.metadata, timeout=HANG_S)

    async def take_cursors() -> list[tuple[str, Any]]:
        fetch = messaging_pb2.FetchMessagesRequest(queue="ledger", max_messages=32, stream={"start": "first"})
        find, runs = queues_pb2.FindMessagesRequest(name="jobs"), queues_pb2.FindJobRunsRequest(name="jobs")
        fetch.cursor = (await call("FetchMessages", fetch)).cursor
        find.cursor = (await call("FindMessages", find)).progress.first_cursor
        runs.cursor = (await call("FindJobRuns", runs)).progress.first_cursor
        return [("FetchMessages", fetch), ("FindMessages", find), ("FindJobRuns", runs)]

    async with facing(event, tmp_path) as disaster, sybline.connect(disaster.url) as broker:
        await broker.create_queue("ledger", key="all", queue_type="stream")
        await broker.create_queue("jobs", key="all", job_history_ms=3_600_000)
        await publish(broker, "all", "saved", 1)
        shared = await take_cursors()
        await disaster.save()
        await publish(broker, "all", "lost", 1)
        lost = await take_cursors()
        await disaster.strike()
        await publish(broker, "all", "new", 30)  # The log is longer than the lost one.
        valid = shared + lost if event == "restart" else shared
        for method, request in valid + await take_cursors():
            await call(method, request)
        for method, request in (each for each in shared + lost if each not in valid):
            with pytest.raises(grpc.aio.AioRpcError, match="cursor is from before a restore") as raised:
                await call(method, request)
            assert raised.value.code() is grpc.StatusCode.FAILED_PRECONDITION


@pytest.mark.parametrize("event", ["restore", "recovery", "rollback"])
async def test_readers_continue_if_all_that_they_have_read_is_in_the_new_history(tmp_path: Path, event: str) -> None:
    pythons = [sys.executable, releases.installed().python]
    async with facing(event, tmp_path) as disaster, sybline.connect(disaster.url) as broker:
        await broker.create_queue("ledger", key="all", queue_type="stream")
        await publish(broker, "all", "saved", 3)
        await disaster.save()
        with ExitStack() as stack:
            readers = [stack.enter_context(disaster.consumer(each, "ledger")) for each in pythons]
            await broker.create_queue("later")  # So the marks are from after the fork.
            lagging = await disaster.fetch(stream={"start": "first"}, max_messages=2)
            await wait_for_line(readers[0][1], "saved-2")
            await wait_for_line(readers[1][1], "saved-2")
            await disaster.strike()
            await publish(broker, "all", "new", 2)
            for _, output in readers:
                assert "HISTORY_CHANGED" not in await wait_for_line(output, "new-1", "HISTORY_CHANGED")
        assert (await disaster.fetch(cursor=lagging.cursor)).messages[0].body == b"saved-2"
        # Only a reader with an incarnation shows by an offset beyond the end that its history is lost.
        assert not (await disaster.fetch(stream={"start": "1000", "reconnect": True})).messages


@pytest.mark.parametrize("event", ["restore", "recovery"])
async def test_pending_ack_of_the_original_api_misses_the_message_that_reuses_its_position(
    tmp_path: Path, event: str
) -> None:
    async def publish_and_fetch(label: str, count: int) -> dict[bytes, bytes]:
        for each in labels(label, count):
            await client.publish("jobs", each.encode())
        return dict(await client.fetch("jobs", 100))

    async with facing(event, tmp_path) as disaster:
        async with await logged_in(disaster.member.address) as client:
            await client.create_queue("jobs")
            await client.publish("jobs", b"saved")
            await disaster.save()
            old = await publish_and_fetch("lost", 20)
        await disaster.strike()
        async with await logged_in(disaster.member.address) as client:
            new = await publish_and_fetch("new", 20)
            assert [old[each] for each in old.keys() & new.keys()] == [b"saved"]
            reused = next(each for each in old.keys() - new.keys() if each[8:] in {other[8:] for other in new})
            with pytest.raises(grpc.aio.AioRpcError) as raised:
                await client.ack("jobs", reused)
            assert raised.value.code() is grpc.StatusCode.NOT_FOUND
            await client.batch_ack("jobs", list(new))


async def test_incarnation_of_a_hand_written_client_protects_it_at_a_restore(tmp_path: Path) -> None:
    async with facing("restore", tmp_path) as disaster, sybline.connect(disaster.url) as broker:
        await broker.create_queue("ledger", queue_type="stream")
        await publish(broker, "ledger", "saved", 2)
        plain = await disaster.read_incarnation(RESUMABLE)
        assert await disaster.read_incarnation(RESUMABLE, ("syb-client-name", "audit")) == plain
        await disaster.save()
        await disaster.strike()
        await publish(broker, "ledger", "new", 2)
        with pytest.raises(grpc.aio.AioRpcError, match="offset is from before a restore"):
            await disaster.read_incarnation(RESUMABLE, start="3", incarnation=plain)
        tagged = await disaster.read_incarnation(RESUMABLE, start="2", incarnation=plain)
        assert await disaster.read_incarnation(RESUMABLE, start="3", incarnation=tagged) == tagged
        assert await disaster.read_incarnation(start="3", incarnation=plain) == plain  # It never gets a tag.


async def test_released_reader_notices_a_new_cluster_at_the_same_address(tmp_path: Path) -> None:
    async with facing("restore", tmp_path) as disaster:
        async with sybline.connect(disaster.url) as broker:
            await broker.create_queue("ledger", queue_type="stream")
            await publish(broker, "ledger", "lost", 2)
        with disaster.consumer(releases.installed().python, "ledger") as (process, output):
            await wait_for_line(output, "lost-1")
            process.send_signal(signal.SIGSTOP)
            disaster.member.kill()
            shutil.rmtree(disaster.member.data_dir)
            await disaster.cluster.start_and_wait()
            async with sybline.connect(disaster.url) as broker:
                await broker.create_queue("ledger", queue_type="stream")
                await publish(broker, "ledger", "new", 3)
            process.send_signal(signal.SIGCONT)
            assert (await wait_for_line(output, "new-2", "HISTORY_CHANGED"))[2:] == ["HISTORY_CHANGED"]


@pytest.mark.parametrize("event", ["restore", "recovery"])
async def test_ids_and_shared_positions_outlast_several_disasters(tmp_path: Path, event: str) -> None:
    ids: dict[bytes, bytes] = {}
    shared, lost = [], []
    async with facing(event, tmp_path) as disaster, sybline.connect(disaster.url) as broker:
        await broker.create_queue("ledger", key="all", queue_type="stream")
        await broker.create_queue("jobs", key="all")
        for history in range(3):
            await publish(broker, "all", f"saved{history}", 2)
            ids = await disaster.read_ids() | ids
            shared.append({"cursor": (await disaster.fetch(stream={"start": "first"}, max_messages=32)).cursor})
            incarnation = await disaster.read_incarnation(RESUMABLE)
            shared.append({"stream": {"start": str(len(ids)), "incarnation": incarnation}})
            await disaster.save()
            await publish(broker, "all", "lost", 1)
            lost.append({"cursor": (await disaster.fetch(stream={"start": "first"}, max_messages=32)).cursor})
            if history:  # Only after a fork does an incarnation name its history.
                lost.append({"stream": {"start": str(len(ids) + 1), "incarnation": incarnation}})
            await disaster.strike()
        assert await disaster.read_ids() == ids
        await publish(broker, "all", "new", 2)
        bodies = [(await disaster.fetch(**each)).messages[0].body for each in shared]
        assert bodies == [b"saved1-0"] * 2 + [b"saved2-0"] * 2 + [b"new-0"] * 2
        for each in lost:
            with pytest.raises(grpc.aio.AioRpcError, match="is from before a restore"):
                await disaster.fetch(**each)


async def test_offset_that_a_rollback_has_lost_stays_lost_after_a_recovery(tmp_path: Path) -> None:
    async with facing("rollback", tmp_path) as disaster, sybline.connect(disaster.url) as broker:
        await broker.create_queue("ledger", queue_type="stream")
        await disaster.save()
        await publish(broker, "ledger", "lost", 1)
        lost = await disaster.fetch(stream={"start": "first"})
        await disaster.strike()
        await publish(broker, "ledger", "new", 10)
        disaster.event = "recovery"
        await disaster.save()
        await disaster.strike()
        with pytest.raises(grpc.aio.AioRpcError, match="cursor is from before a restore"):
            await disaster.fetch(cursor=lost.cursor)


async def test_recovery_from_a_damaged_log_keeps_all_ids_and_the_positions_before_the_lost_entry(
    tmp_path: Path,
) -> None:
    async def has_delayed_message() -> bool:
        return len((await disaster.fetch(stream={"start": "first"}, max_messages=32)).messages) == 3

    async with facing("recovery", tmp_path) as disaster, sybline.connect(disaster.url) as broker:
        await broker.create_queue("ledger", queue_type="stream")
        await broker.create_queue("jobs")
        await broker.publish("ledger", b"first")
        await broker.publish("ledger", b"delayed", delay=2)  # Its body is before the gap, and it takes the lost offset.
        await broker.publish("ledger", b"unreadable")
        await wait_until(has_delayed_message, what="the delayed message")
        async with sybline.connect(disaster.url) as other:  # The first producer's numbers will have a gap.
            await other.publish("jobs", b"job")
        ids = await disaster.read_ids()
        before, after = [await disaster.fetch(stream={"start": "first"}, max_messages=count) for count in (1, 2)]
        await disaster.save()
        disaster.damage(b"unreadable")
        await disaster.strike()
        assert await disaster.read_ids() == ids
        assert (await disaster.fetch(cursor=before.cursor)).messages[0].body == b"delayed"
        with pytest.raises(grpc.aio.AioRpcError, match="cursor is from before a restore"):
            await disaster.fetch(cursor=after.cursor)


@pytest.mark.parametrize("event", ["restore", "rollback"])
async def test_worker_reads_the_revocations_of_the_new_history(tmp_path: Path, event: str) -> None:
    def store(label: str, count: int) -> None:
        """Write records as senders of 0.11.0 do."""
        with app.connection_for_write() as connection:
            channel, replies = connection.channel(), app.control.mailbox.reply_exchange
            channel.queue_declare(stream.name, durable=True, auto_delete=False, arguments={"x-queue-type": "stream"})
            replies(channel).declare()
            channel.queue_bind(stream.name, replies.name, "revoked")
            for each in labels(label, count):
                channel.basic_publish_confirm(Message(f'7\n"{each}"'.encode()), replies.name, "revoked")

    def read_further() -> list[str]:
        stream.revoked.clear()
        with app.connection_for_read() as connection:
            stream.catch_up(connection)
        return [key.strip('"') for key in stream.revoked]

    async with facing(event, tmp_path) as disaster:
        with connected_app(disaster.cluster.amqp_url(1)) as app:
            stream = RevocationStream(app)
            store("saved", 1)
            await disaster.save()
            store("lost", 2)
            assert read_further() == ["saved-0", *labels("lost", 2)]
            assert read_further() == []
            await disaster.strike()
            store("new", 3)
            assert read_further() == ["saved-0", *labels("new", 3)]
