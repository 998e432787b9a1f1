"""`sybline queues peek`, `count`, `purge` and `redrive` with a filter."""

import asyncio
import json
import signal
from typing import Any

import pytest

from sybline.cli.commands import queue_messages
from sybline.cli.commands.filter_flags import list_filter_flags
from sybline.cli.main import build_parser
from sybline.cli.member_client import CommandFailed, MemberClient
from sybline.cli.signals import StoppedBySignal
from sybline.errors import OutcomeUnknown
from sybline.service import scans
from sybline.state_machine.commands import Purge
from sybline.util.shell import format_command
from sybline.v1 import queues_pb2 as pb
from tests.support.admin_cli import Typed
from tests.support.api_server import Api
from tests.support.python_client import connect, total

ERROR = "KeyError: \x1b[2J"
MORE = "\nsybline: note: {} more match now, beyond those that you confirmed"


@pytest.fixture(autouse=True)
async def _jobs(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    """Eight dead letters of the task `mail`, and twelve jobs. A call examines five messages."""
    monkeypatch.setattr(scans, "SLICE_MESSAGES", 5)
    monkeypatch.setattr(scans, "CALL_S", 0.0)
    async with connect(api) as broker:
        await broker.create_queue("q", dead_letters=True)
        await broker.publish_many("q", [b"failed"] * 8, headers={"task": "mail"})
        async with broker.consume("q") as consumer:
            for _ in range(8):
                await (await consumer.receive()).reject(error=ERROR)
    await publish(api, *range(12))


async def publish(api: Api, *numbers: int) -> None:
    async with connect(api) as broker:
        for number in numbers:
            headers = {"task": "sync" if number % 2 else "mail", "id": f"job-{number}"}
            await broker.publish("q", b"%d" % number, headers=headers, group="acme" if number % 3 else "zeta")


def answer_yes(monkeypatch: pytest.MonkeyPatch, api: Api, meanwhile: int | None = None) -> list[str]:
    """Be a terminal, and return the questions. A job may be published while one is open."""
    asked, loop = [], asyncio.get_running_loop()

    def answer(question: str) -> str:
        asked.append(question)
        if meanwhile is not None:
            asyncio.run_coroutine_threadsafe(publish(api, meanwhile), loop).result()
        return "y"

    monkeypatch.setattr("sys.stdin.isatty", lambda: True)
    monkeypatch.setattr("builtins.input", answer)
    return asked


def words(text: str) -> list[list[str]]:
    return [line.split() for line in text.splitlines()]


async def test_errors_are_counted_by_type_with_an_example_and_a_type_selects_exactly(api: Api, typed: Typed) -> None:
    errors = [f"ConnectionError: no answer for /orders/{10_400 + n}" for n in range(9)] + [
        "redis.ConnectionError: down"
    ]
    async with connect(api) as broker:
        for error in errors:
            await broker.publish("q", b"[[1], {}, {}]", headers={"task": "a.notify", "x-exception-message": error})
    _, said = await typed("queues count q --by error --job a.notify")
    assert words(said)[:2] == [["MESSAGES", "CAUSE", "EXAMPLE"], ["9", "ConnectionError", *errors[0].split()]]
    _, said = await typed("queues count q --by error --error-type ConnectionError")
    assert words(said)[1:10] == [["1", *each.split()] for each in errors[:9]]
    _, said = await typed("queues count q --by error --by error_type --job a.notify --output json")
    texts, types = (each["values"] for each in json.loads(said)["tallies"])
    assert [each["value"] for each in texts] == errors
    assert types[0] == {"value": "ConnectionError", "messages": 9, "example": errors[0]}
    assert await typed("queues purge q --error-type ConnectionError --yes") == (0, "9 messages deleted")
    assert (await typed("queues peek q --job a.notify"))[1].endswith("  notify(1)")


async def test_rejected_message_has_failed_once(typed: Typed) -> None:
    heads, row = words((await typed("queues peek q-dlq --count 1"))[1])[:2]
    assert (heads[4], row[row.index("discarded") - 1]) == ("FAILED", "1")


async def test_count_and_show_list_the_largest_values_and_what_they_leave_out(typed: Typed) -> None:
    status, said = await typed("queues count q --by group --top 1 --job sync")
    assert (status, words(said)[:2]) == (0, [["MESSAGES", "GROUP"], ["4", "acme"]])
    assert said.endswith("(1 other value; see --top)\n\n6 messages")
    _, said = await typed("queues count q --by header:task --output json")
    values = [{"value": "mail", "messages": 6}, {"value": "sync", "messages": 6}]
    assert json.loads(said) == {
        "matched": 12,
        "tallies": [{"by": "header:task", "values": values, "others": 0, "cut": 0}],
    }
    assert words((await typed("queues show q"))[1])[-3:] == [["GROUP", "MESSAGES"], ["acme", "8"], ["zeta", "4"]]


async def test_count_that_was_cut_says_so(typed: Typed, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sybline.limits.COUNTED_VALUES_MAX", 4)
    assert "2 (cut: too many" in " ".join((await typed("queues count q --by header:id"))[1].split())


async def test_peek_shows_jobs_and_prints_the_command_for_the_next_matches(typed: Typed) -> None:
    _, said = await typed("queues peek q --group zeta --state ready --state blocked --count 3")
    head, *rows, more = words(said)
    assert head[:6] == ["ID", "JOB", "JOB", "ID", "TENANT", "STATE"]
    assert [row[1:4] for row in rows] == [
        ["mail", "job-0", "zeta"],
        ["sync", "job-3", "zeta"],
        ["mail", "job-6", "zeta"],
    ]
    _, said = await typed(" ".join(more[2:]))
    assert [row[2] for row in words(said)[1:]] == ["job-9"]
    assert (await typed("queues peek q --header id=job-99"))[1].startswith("no message matches")
    assert "KeyError: \\x1b[2J" in (await typed("queues peek q-dlq --error Key"))[1]


async def test_purge_says_how_many_match_and_spares_what_arrives_while_it_asks(
    api: Api, typed: Typed, monkeypatch: pytest.MonkeyPatch
) -> None:
    status, said = await typed("queues purge q --group acme --job sync")
    assert (status, "Messages that match: 4. " in said, total(api)) == (2, True, 12)
    asked = answer_yes(monkeypatch, api, meanwhile=13)
    assert await typed("queues purge q --group acme --header task=sync") == (0, f"4 messages deleted{MORE.format(1)}")
    assert await typed("queues purge q --job none") == (0, "0 messages deleted")
    assert (asked, total(api)) == (["Messages that match: 4. Delete messages of queue q? [y/N] "], 9)


async def test_purge_without_a_filter_spares_what_arrives_while_it_asks(
    api: Api, typed: Typed, monkeypatch: pytest.MonkeyPatch
) -> None:
    answer_yes(monkeypatch, api, meanwhile=13)
    assert await typed("queues purge q") == (0, f"12 messages deleted{MORE.format(1)}")
    assert "job-13" in (await typed("queues peek q"))[1]


@pytest.mark.parametrize(("command", "done"), [("purge", "deleted"), ("redrive", "moved out of q-dlq")])
async def test_change_stops_at_the_confirmed_number_if_more_match_by_then(
    api: Api, typed: Typed, monkeypatch: pytest.MonkeyPatch, command: str, done: str
) -> None:
    async with api.client() as worker:
        ids, loop = [id_ for id_, _ in await worker.fetch("q-dlq", 2)], asyncio.get_running_loop()

        def requeue_and_confirm(_: str) -> str:
            asyncio.run_coroutine_threadsafe(worker.batch_nack("q-dlq", ids), loop).result()
            return "y"

        monkeypatch.setattr("sys.stdin.isatty", lambda: True)
        monkeypatch.setattr("builtins.input", requeue_and_confirm)
        assert await typed(f"queues {command} q-dlq --job mail") == (0, f"6 messages {done}{MORE.format(2)}")
    assert total(api, "q-dlq") == 2


async def test_ready_means_the_same_in_tables_counts_and_purges(typed: Typed) -> None:
    assert words((await typed("queues list"))[1])[1][:2] == ["q", "2"]
    assert ["ready", "2"] in words((await typed("queues show q"))[1].replace(":", ""))
    assert await typed("queues count q --state ready") == (0, "2 messages")
    assert await typed("queues purge q --state ready --yes") == (0, "2 messages deleted")


async def test_encoded_text_is_found_but_deleted_only_up_to_a_given_number(api: Api, typed: Typed) -> None:
    async with connect(api) as broker:
        await broker.publish_many("q", ["Müller".encode(), json.dumps(["Müller"]).encode()])
    assert await typed("queues count q --contains Müller") == (0, "2 messages")
    _, said = await typed("queues purge q --contains Müller --yes")
    assert said.startswith("1 message deleted\nsybline: warning: 1 more have the text only in their decoded body")
    assert await typed("queues purge q --contains Müller --yes --count 1") == (0, "1 message deleted")


async def test_purge_with_a_count_is_not_retried_after_a_lost_response(
    api: Api, typed: Typed, monkeypatch: pytest.MonkeyPatch
) -> None:
    propose = api.log.propose

    async def lose_reply(command: Any, *, deadline_s: float) -> Any:
        reply = await propose(command, deadline_s=deadline_s)
        if isinstance(command, Purge):
            raise OutcomeUnknown("the leader has changed")
        return reply

    monkeypatch.setattr(api.log, "propose", lose_reply)
    status, said = await typed("queues purge q --group acme --count 2 --yes")
    assert (status, "the outcome is unknown" in said, total(api)) == (1, True, 10)


def test_echoed_filter_stays_on_one_line() -> None:
    assert format_command(*list_filter_flags(pb.MessageFilter(group="it's\na"))) == r"--group $'it\'s\na'"


async def test_purge_that_leaves_unacked_matches_fails_and_says_so(api: Api, typed: Typed) -> None:
    async with api.client() as client:
        await client.fetch("q")
        status, said = await typed("queues purge q --group zeta --yes")
        assert (status, said) == (1, "3 messages deleted\n1 matching message kept: add --unacked if a consumer has it")


async def test_redrive_asks_only_on_a_terminal_and_only_with_a_new_filter(
    api: Api, typed: Typed, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert await typed("queues redrive q --job mail --count 1") == (0, "1 message moved out of q-dlq")
    asked = answer_yes(monkeypatch, api)
    assert await typed("queues redrive q --reason discarded --count 1") == (0, "1 message moved out of q-dlq")
    assert await typed("queues redrive q --error KeyError") == (0, "6 messages moved out of q-dlq")
    assert asked == ["Dead letters in q-dlq that match: 6. Redrive them? [y/N] "]


@pytest.mark.parametrize(
    ("line", "total_so_far"),
    [
        ("queues purge q-dlq --job mail --yes", "5 messages deleted, 5 examined"),
        ("queues redrive q --job mail", "5 messages moved out of q-dlq, 5 examined"),
        ("queues redrive q", "5 of 8 messages moved out of q-dlq"),
    ],
)
async def test_long_change_shows_its_progress_and_prints_its_total_after_an_error(
    api: Api, typed: Typed, monkeypatch: pytest.MonkeyPatch, line: str, total_so_far: str
) -> None:
    call = MemberClient.call_at_most_once

    async def fail_after_one_batch(client: MemberClient, method: str, request: object) -> Any:
        if total(api, "q-dlq") < 8:
            raise CommandFailed("no leader")
        return await call(client, method, request)

    monkeypatch.setattr(MemberClient, "call_at_most_once", fail_after_one_batch)
    monkeypatch.setattr(queue_messages, "_REDRIVE_BATCH", 5)
    monkeypatch.setattr("sybline.cli.commands.scans._PROGRESS_AFTER_S", 0)
    monkeypatch.setattr("sys.stderr.isatty", lambda: True)
    expected = f"\x1b[K{total_so_far}\r\x1b[Ksybline: not finished: {total_so_far}\nsybline: no leader"
    status, text = await typed(line)
    assert (status, text[-len(expected) :]) == (1, expected)  # The search for the job's whole name comes first.


@pytest.mark.parametrize(
    "line", ["queues purge q-dlq --job mail --yes", "queues redrive q --job mail", "queues redrive q"]
)
async def test_interrupted_change_does_not_cast_doubt_on_its_total(
    api: Api, typed: Typed, monkeypatch: pytest.MonkeyPatch, line: str
) -> None:
    call = MemberClient.call_at_most_once

    async def stop_after_one_batch(client: MemberClient, method: str, request: object) -> Any:
        if total(api, "q-dlq") < 8:
            raise StoppedBySignal(signal.SIGINT)
        return await call(client, method, request)

    monkeypatch.setattr(MemberClient, "call_at_most_once", stop_after_one_batch)
    monkeypatch.setattr(queue_messages, "_REDRIVE_BATCH", 5)
    status, said = await typed(line)
    so_far, stopped = said.splitlines()
    assert so_far.startswith("sybline: not finished: 5 ")
    assert (status, stopped) == (130, "sybline: stopped by SIGINT; the remaining messages stay in the queue")


@pytest.mark.parametrize(
    ("flags", "text"),
    [
        ("--id 7 --group acme", "a filter cannot be used with it"),
        ("--state unacked", "add --unacked"),
    ],
)
async def test_ambiguous_filter_deletes_nothing(api: Api, typed: Typed, flags: str, text: str) -> None:
    status, said = await typed(f"queues purge q --yes {flags}")
    assert (status, text in said, total(api)) == (2, True, 12)


@pytest.mark.parametrize("flags", [["--header", "task="], ["--header", "task"], ["--group", ""]])
def test_unset_shell_variable_is_no_filter(flags: list[str]) -> None:
    with pytest.raises(SystemExit):
        build_parser(is_lazy=True).parse_args(["queues", "purge", "q", "--yes", *flags])
