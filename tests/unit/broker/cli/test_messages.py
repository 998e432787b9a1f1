"""`sybline publish` and `sybline consume`: arguments, output, retries and exit status."""

import asyncio
import json
import os
import signal
import socket
from collections.abc import Awaitable, Callable
from contextlib import AbstractContextManager
from pathlib import Path
from unittest.mock import Mock, patch

import pytest
from msgspec import structs

import sybline
from sybline import limits
from sybline.cli import member_client
from sybline.cli.commands.publishing import publish
from sybline.cli.connection import load_access
from sybline.cli.main import build_parser, main
from sybline.cli.member_client import CommandFailed
from sybline.cli.runner import INTERRUPTED_STATUS, NO_READER_STATUS
from sybline.client.broker import Broker
from sybline.client.connections.access import Access
from sybline.errors import NoLeader, OutcomeUnknown
from tests.support.admin_cli import Typed
from tests.support.api_server import Api, serving_api
from tests.support.certificates import Authority, server_credentials
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, SYBLINE
from tests.support.ports import free_port
from tests.support.replicas import batch
from tests.support.waiting import HANG_S, wait_for

pytestmark = pytest.mark.slow

Run = Callable[..., Awaitable[int]]


@pytest.fixture
def run(api: Api, monkeypatch: pytest.MonkeyPatch) -> Run:
    """Run a whole command as the administrator, and return the exit status."""
    monkeypatch.setenv("SYB_PASSWORD", ADMIN_PASSWORD)

    async def run(command: str, *arguments: str, timeout_s: str = "60") -> int:
        where = ["--server", api.address, "--user", ADMIN, "--timeout", timeout_s]
        return await asyncio.to_thread(main, [command, *where, *arguments])

    return run


@pytest.mark.parametrize(
    "arguments",
    [
        ["publish"],
        ["publish", "orders", "text", "--timeout", "0"],
        ["consume"],
        ["consume", "orders", "--count", "0"],
        ["consume", "orders", "--count", "few"],
        ["console", "--listen", "nonsense"],
        ["console", "--listen", "localhost:99999"],
    ],
)
def test_invalid_arguments_exit_with_status_2(arguments: list[str], capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as ended:
        main(arguments)
    assert ended.value.code == 2
    assert "usage: sybline" in capsys.readouterr().err


async def test_ctrl_c_ends_a_publish_from_stdin_and_logs_out(api: Api) -> None:
    sessions = api.log.machine.session_count()
    ended = await asyncio.create_subprocess_exec(
        SYBLINE,
        "publish",
        "--create",
        "orders",
        "--server",
        api.address,
        "--user",
        ADMIN,
        env={"SYB_PASSWORD": ADMIN_PASSWORD},
        stdin=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
    )
    assert ended.stdin is not None
    ended.stdin.write(b"one\n")
    await wait_for(lambda: any(queue.bytes for queue in api.log.machine.queue_stats()), what="it is published")
    ended.send_signal(signal.SIGINT)
    _, said = await asyncio.wait_for(ended.communicate(), HANG_S)
    assert (ended.returncode, said.count(b"\n")) == (INTERRUPTED_STATUS, 1)
    assert api.log.machine.session_count() == sessions


async def test_published_messages_are_consumed_in_order_and_acked(
    run: Run, capfdbinary: pytest.CaptureFixture[bytes]
) -> None:
    assert await run("publish", "orders", "first", "--create", "zweite \u00fc", os.fsdecode(b"any \xff bytes")) == 0
    assert await run("consume", "orders") == 0
    assert capfdbinary.readouterr().out == "published: 3\nfirst\nzweite \u00fc\n".encode() + b"any \xff bytes\n"
    assert await run("consume", "orders") == 0
    assert capfdbinary.readouterr().out == b""


async def test_json_output_shows_the_exchange_and_the_routing_key(
    run: Run, api: Api, capfdbinary: pytest.CaptureFixture[bytes]
) -> None:
    assert await run("publish", "--create", "orders", *map(str, range(70))) == 0
    async with sybline.connect(api.address, username=ADMIN, password=ADMIN_PASSWORD) as broker:
        await broker.create_exchange("events", "topic")
        await broker.bind("orders", "order.*", exchange="events")
        await broker.publish("order.paid", b"\xff\n", {"region": "eu"}, exchange="events")
    capfdbinary.readouterr()
    assert await run("consume", "orders", "--output", "json", "--peek") == 0
    peeked = [json.loads(line) for line in capfdbinary.readouterr().out.splitlines()]
    assert await run("consume", "orders", "--output", "json") == 0
    *plain, routed = map(json.loads, capfdbinary.readouterr().out.splitlines())
    assert [each["id"] for each in peeked] == [each["id"] for each in plain[:32]]
    shown = [(each["exchange"], each["routing_key"], each["body"]) for each in plain]
    assert shown == [("", "orders", str(number)) for number in range(70)]
    assert (routed["exchange"], routed["routing_key"], routed["body"]) == ("events", "order.paid", "base64:/wo=")
    assert routed["headers"]["texts"] == {"region": "eu"}
    assert api.log.machine.queue("orders").bytes == 0


async def test_consume_exits_silently_on_a_broken_pipe(run: Run, api: Api) -> None:
    assert await run("publish", "--create", "orders", "first") == 0
    command = f"{SYBLINE} consume orders --server {api.address} --user {ADMIN} | true; exit ${{PIPESTATUS[0]}}"
    ended = await asyncio.create_subprocess_exec("bash", "-c", command, stderr=asyncio.subprocess.PIPE)
    _, told = await asyncio.wait_for(ended.communicate(), HANG_S)
    assert (ended.returncode, told) == (NO_READER_STATUS, b"")


async def test_publish_sends_each_non_empty_stdin_line(
    run: Run, capfdbinary: pytest.CaptureFixture[bytes], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    lines = tmp_path / "lines"
    lines.write_bytes(b"one\r\n\r\n\n\xff two\nthree")
    with lines.open() as given:
        monkeypatch.setattr("sys.stdin", given)
        assert await run("publish", "--create", "orders") == 0
    assert await run("consume", "orders", "--count", "3") == 0
    assert capfdbinary.readouterr().out == b"published: 3\none\n\xff two\nthree\n"


async def test_consume_continues_in_order_across_fetch_batches(
    run: Run, capfdbinary: pytest.CaptureFixture[bytes]
) -> None:
    texts = [f"message {number}" for number in range(130)]
    await run("publish", "--create", "orders", *texts)
    await run("consume", "orders", "--count", "110")
    await run("consume", "orders")
    assert capfdbinary.readouterr().out.decode().splitlines() == ["published: 130", *texts]


async def test_consume_fails_at_the_timeout_with_too_few_messages(
    api: Api, run: Run, end_time: Callable[[], None], capfdbinary: pytest.CaptureFixture[bytes]
) -> None:
    await run("publish", "--create", "orders", "only")
    consuming = asyncio.create_task(run("consume", "orders", "--count", "2"))
    await wait_for(lambda: not any(queue.bytes for queue in api.log.machine.queue_stats()), what="it is settled")
    end_time()
    assert await consuming == 1
    printed = capfdbinary.readouterr()
    assert printed.out == b"published: 1\nonly\n"
    assert printed.err.startswith(b"sybline: 1 of 2 messages came within 60 s")


async def test_a_consume_timeout_reports_its_cause(
    api: Api, run: Run, capfd: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(member_client, "CALL_S", 0.5)
    await run("publish", "--create", "orders", "on a disk that hangs")
    api.log.disk_answers.clear()
    assert await run("consume", "orders", "--count", "1", timeout_s="6") == 1
    api.log.disk_answers.set()
    assert api.metrics.started["/MQ.MQEndpoints/GetMessages"] > 1
    assert "sybline: 0 of 1 message came within 6 s; " in (told := capfd.readouterr().err)
    assert "DEADLINE_EXCEEDED" in told


async def test_missing_queue_is_reported_immediately(run: Run, capfd: pytest.CaptureFixture[str]) -> None:
    assert await run("publish", "nowhere", "text") == 1
    assert "; --create makes a queue of that name; messages published so far: 0" in capfd.readouterr().err
    assert await run("consume", "nowhere") == 1
    assert "nowhere" in capfd.readouterr().err


@pytest.mark.parametrize(
    ("given", "used"),
    [
        ("broker", "broker:2221"),
        ("broker:1", "broker:1"),
        ("[::1]", "[::1]:2221"),
        ("[::1]:1", "[::1]:1"),
        ("::1", "[::1]:2221"),
        ("2001:db8::7:2221", "[2001:db8::7:2221]:2221"),
        ("dns:///broker:1", "dns:///broker:1"),
    ],
)
def test_server_address_defaults_to_the_client_port(given: str, used: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SYB_PASSWORD", ADMIN_PASSWORD)
    command = build_parser().parse_args(["consume", "orders", "--server", given])
    assert load_access(command).addresses == (used,)


async def test_commands_work_over_tls_with_the_signing_ca(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SYB_PASSWORD", ADMIN_PASSWORD)
    authority = Authority()
    server = authority.issue()
    ca = tmp_path / "ca.crt"
    ca.write_bytes(authority.pem)
    credentials = server_credentials(server, authority)
    async with serving_api(credentials=credentials) as api:
        arguments = ["--server", api.address, "--ca", str(ca), "--create", "orders", "text"]
        assert await asyncio.to_thread(main, ["publish", *arguments]) == 0


async def test_tls_to_a_plaintext_port_gives_one_error_line(api: Api, tmp_path: Path) -> None:
    ca = tmp_path / "ca.crt"
    ca.write_bytes(Authority().pem)
    ended = await asyncio.create_subprocess_exec(
        SYBLINE,
        "consume",
        "orders",
        "--server",
        api.address,
        "--ca",
        ca,
        "--timeout",
        "2",
        env={"SYB_PASSWORD": ADMIN_PASSWORD},
        stderr=asyncio.subprocess.PIPE,
    )
    _, said = await asyncio.wait_for(ended.communicate(), HANG_S)
    [line] = said.splitlines()
    assert line.startswith(b"sybline: ")


async def test_command_waits_for_a_starting_member(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SYB_PASSWORD", ADMIN_PASSWORD)
    monkeypatch.setattr(f"{publish.__module__}.RESTART_S", HANG_S)
    port = free_port()
    arguments = ["--server", f"127.0.0.1:{port}", "--create", "orders", "text"]
    with socket.create_server(("127.0.0.1", port)) as listener:
        publishing = asyncio.create_task(asyncio.to_thread(main, ["publish", *arguments]))
        connection, _ = await asyncio.to_thread(listener.accept)
        connection.close()
    async with serving_api(port=port):
        assert await publishing == 0


async def test_publish_with_create_succeeds_if_the_queue_exists(run: Run) -> None:
    assert await run("publish", "--create", "orders", "first") == 0
    assert await run("publish", "--create", "orders", "second") == 0


@pytest.mark.parametrize(
    ("settings", "expected"),
    [([], (100_000, 3)), (["queues.messages=500"], (500, 3)), (["queues.deliveries=5"], (100_000, 5))],
)
async def test_publish_create_uses_cluster_defaults_and_adds_a_dead_letter_queue(
    api: Api, run: Run, typed: Typed, settings: list[str], expected: tuple[int, int]
) -> None:
    for setting in settings:
        assert (await typed(f"settings set {setting}"))[0] == 0
    assert await run("publish", "--create", "orders", "first") == 0
    async with Broker(Access((api.address,), ADMIN, ADMIN_PASSWORD)) as broker:
        info = await broker.queue_info("orders")
    assert (info.max_messages, info.max_attempts) == expected
    assert api.log.machine.queue("orders-dlq") is not None


async def test_publish_needs_only_the_submit_message_permission(api: Api, typed: Typed, tmp_path: Path) -> None:
    password = tmp_path / "password"
    password.write_text("of the shop")
    for line in (
        "queues create orders",
        "roles put single --allow SubmitMessage:orders",
        f"users create shop --role single --new-password-file {password}",
    ):
        assert (await typed(line))[0] == 0
    line = f"publish orders text --server {api.address} --user shop --password-file {password}"
    assert await asyncio.to_thread(main, line.split()) == 0


async def test_create_accepts_an_existing_queue_with_other_options(
    api: Api, run: Run, capfd: pytest.CaptureFixture[str]
) -> None:
    async with api.client() as client:
        await client.create_queue("orders", size=7)
        await client.create_queue("bills", key="other")
        assert await run("publish", "--create", "orders", "first") == 0
        assert [body for _, body in await client.fetch("orders")] == [b"first"]
    assert await run("publish", "--create", "bills", "first") == 1
    told = capfd.readouterr().err
    assert "routing key does not exist" in told
    assert "--create" not in told, "it was given"


async def test_a_message_too_large_for_the_cluster_is_rejected_at_once_and_not_stored(api: Api) -> None:
    large = "x" * (limits.MESSAGE_BYTES_MAX + 1)
    arguments = ["publish", "--timeout", "3600", "--create", "orders", "small", large]
    access = Access((api.address,), ADMIN, ADMIN_PASSWORD, "")
    with pytest.raises(CommandFailed, match=r"\(INVALID_ARGUMENT\); messages published so far: 1$"):
        await asyncio.wait_for(publish(build_parser().parse_args(arguments), access), HANG_S)


async def test_consume_accepts_a_message_above_the_default_size_limit(
    api: Api, run: Run, capfdbinary: pytest.CaptureFixture[bytes]
) -> None:
    large = b"x" * (limits.MESSAGE_BYTES_MAX + 1)
    async with api.client() as client:
        await client.create_queue("orders")
    api.log.apply(batch(api.admin, ("orders", large)))
    assert await run("consume", "orders") == 0
    assert capfdbinary.readouterr().out == large + b"\n"


def after_login(disturb: Callable[[], None]) -> AbstractContextManager[Mock]:
    """Begin a fault with the last step of the login, so that the publish is the first call to meet it."""
    return patch("sybline.client.connections.connection.check_floor", side_effect=lambda _: disturb())


async def publish_during_fault(api: Api, disturb: Callable[[], None], mend: Callable[[], bool]) -> None:
    async with api.client() as client:
        access = Access((api.address,), ADMIN, "", dict(client.metadata)["syb-token"])
        command = build_parser().parse_args(["publish", "--timeout", "60", "orders", "amid"])
        with after_login(disturb) as login:
            publishing = asyncio.create_task(publish(command, access))
            await wait_for(lambda: login.called and mend(), what="the disturbance was met")
        assert await publishing == 0


async def test_a_publish_whose_reply_was_lost_is_retried_and_stored_once(
    api: Api, run: Run, capfdbinary: pytest.CaptureFixture[bytes]
) -> None:
    await run("publish", "--create", "orders", "before")

    def lose() -> None:
        api.log.lost_reply = OutcomeUnknown("the leader changed")

    await publish_during_fault(api, lose, lambda: api.log.lost_reply is None)
    await run("consume", "orders")
    assert capfdbinary.readouterr().out == b"published: 1\npublished: 1\nbefore\namid\n"


async def test_without_a_leader_a_publish_waits_for_one(
    api: Api, run: Run, capfdbinary: pytest.CaptureFixture[bytes]
) -> None:
    await run("publish", "--create", "orders", "before")
    before = len(api.log.proposed)

    def lose() -> None:
        api.log.error = NoLeader("no leader")

    def mend() -> bool:
        if len(api.log.proposed) <= before + 1:  # refused once
            return False
        api.log.error = None
        return True

    await publish_during_fault(api, lose, mend)
    await run("consume", "orders")
    assert capfdbinary.readouterr().out == b"published: 1\npublished: 1\nbefore\namid\n"


async def test_publish_is_retried_until_a_new_cluster_has_all_its_expected_voters(api: Api, run: Run) -> None:
    await run("publish", "--create", "orders", "before")
    whole = api.log.configuration
    refused = api.metrics.started["/MQ.MQEndpoints/SubmitMessage"]

    def lose() -> None:
        api.log.configuration = structs.replace(whole, voters_awaited=4)

    def mend() -> bool:
        if api.metrics.started["/MQ.MQEndpoints/SubmitMessage"] <= refused + 1:
            return False
        api.log.configuration = whole
        return True

    await publish_during_fault(api, lose, mend)


async def test_publish_with_unknown_outcome_is_not_retried_after_the_deduplication_window(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sybline.client.publishing.idempotent_publish._KEYED_PUBLISH_S_MAX", 0)
    async with api.client() as client:
        access = Access((api.address,), ADMIN, "", dict(client.metadata)["syb-token"])
        before = len(api.log.proposed)
        fault = after_login(lambda: setattr(api.log, "error", OutcomeUnknown("the leader changed")))
        command = build_parser().parse_args(["publish", "--timeout", "3600", "orders", "amid"])
        with fault, pytest.raises(CommandFailed, match="the outcome is unknown"):
            await asyncio.wait_for(publish(command, access), HANG_S)
    assert len(api.log.proposed) == before + 1


async def test_publish_that_was_definitely_not_stored_is_retried_past_the_deduplication_window(
    api: Api, run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    await run("publish", "--create", "orders", "before")
    monkeypatch.setattr("sybline.client.publishing.idempotent_publish._KEYED_PUBLISH_S_MAX", 0)
    before = len(api.log.proposed)

    def lose() -> None:
        api.log.error = NoLeader("no leader")

    def mend() -> bool:
        if len(api.log.proposed) <= before + 2:
            return False
        api.log.error = None
        return True

    await publish_during_fault(api, lose, mend)
