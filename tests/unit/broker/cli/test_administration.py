"""The commands `sybline queues`, `users`, `roles`, `sessions` and `whoami`."""

import asyncio
import json
import signal
from pathlib import Path

import pytest
import yaml

from sybline.cli.main import build_parser
from sybline.errors import NoLeader, OutcomeUnknown
from sybline.state_machine.commands import AnyCommand, Redrive
from sybline.state_machine.replies import AnyReply
from tests.support.admin_cli import Typed
from tests.support.api_server import Api
from tests.support.client import logged_in
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, SYBLINE
from tests.support.refusals import refused
from tests.support.waiting import HANG_S

pytestmark = pytest.mark.slow


async def test_cli_creates_lists_peeks_updates_purges_and_deletes_a_queue(api: Api, typed: Typed) -> None:
    assert (await typed("queues create orders --max-attempts 1 --dead-letters"))[0] == 0
    async with api.client() as client:
        await client.publish("orders", b"one")
    status, listed = await typed("queues list")
    assert (status, [line.split()[:2] for line in listed.splitlines()[1:]]) == (
        0,
        [["orders", "1"], ["orders-dlq", "0"]],
    )
    assert "one" in (await typed("queues peek orders"))[1]
    shown = json.loads((await typed("queues update orders --max-messages 5 --output json"))[1])
    assert shown["limits"] == {"messages": 5, "bytes": 0, "deliveries": 1}, "the limits that are not named stay"
    assert yaml.safe_load((await typed("queues show orders --output yaml"))[1])["limits"] == shown["limits"]
    assert "requeued; rejected ones go to orders-dlq" in (await typed("queues update orders --max-attempts 0"))[1]
    assert await typed("queues purge orders") == (
        2,
        "sybline: Messages in the queue: 1, of which 0 are unacked. "
        "Delete messages of queue orders? There is no terminal to prompt on; confirm with --yes",
    )
    assert await typed("queues purge orders --yes") == (0, "1 message deleted")
    assert await typed("queues delete orders --yes") == (0, "queue orders is deleted")
    assert (await typed("queues show orders"))[0] == 1


async def test_sigint_stops_queues_list_in_watch_mode(api: Api) -> None:
    watching = await asyncio.create_subprocess_exec(
        *(SYBLINE, "queues", "list", "--watch", "--server", api.address, "--user", ADMIN),
        env={"SYB_PASSWORD": ADMIN_PASSWORD},
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
    )
    assert watching.stdout is not None
    assert await asyncio.wait_for(watching.stdout.readline(), HANG_S) == b"no queues\n"
    watching.send_signal(signal.SIGINT)
    _, said = await asyncio.wait_for(watching.communicate(), HANG_S)
    assert said == b"sybline: stopped by SIGINT; nothing was changed\n"


@pytest.mark.parametrize("subject", ["queues", "users", "roles", "sessions", "members"])
async def test_every_list_command_supports_table_json_yaml_and_watch(typed: Typed, subject: str) -> None:
    status, table = await typed(f"{subject} list")
    assert (status, table[:1] == "{") == (0, False)
    shown = json.loads((await typed(f"{subject} list --output json"))[1])
    assert yaml.safe_load((await typed(f"{subject} list --output yaml"))[1]).keys() == shown.keys()
    assert build_parser().parse_args([subject, "list", "--watch"]).watch == 2


async def test_watch_continues_after_a_leader_outage(api: Api) -> None:
    watching = await asyncio.create_subprocess_exec(
        *(SYBLINE, "queues", "list", "--watch", "0.1", "--output", "json", "--server", api.address, "--user", ADMIN),
        env={"SYB_PASSWORD": ADMIN_PASSWORD},
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
    )
    assert watching.stdout is not None
    assert watching.stderr is not None
    try:
        async with asyncio.timeout(120):
            assert json.loads(await watching.stdout.readline())["queues"] == []
            api.log.error = NoLeader("nobody leads")
            assert b"NO_LEADER); trying again" in await watching.stderr.readline()
            api.log.error = None
            async with api.client() as client:
                await client.create_queue("orders")
            while not (queues := json.loads(await watching.stdout.readline())["queues"]):
                pass
        assert queues[0]["name"] == "orders"
    finally:
        watching.kill()
        await watching.communicate()


async def test_redrive_takes_the_source_queue_name_and_honours_the_count(
    api: Api, typed: Typed, monkeypatch: pytest.MonkeyPatch
) -> None:
    propose, lost = api.log.propose, []

    async def lose_first_answer(command: AnyCommand, *, deadline_s: float) -> AnyReply:
        if isinstance(command, Redrive) and not lost:
            lost.append(command)
            api.log.lost_reply = OutcomeUnknown("the leader changed")
        return await propose(command, deadline_s=deadline_s)

    monkeypatch.setattr(api.log, "propose", lose_first_answer)
    await typed("queues create orders --max-attempts 1 --dead-letters")
    async with api.client() as client:
        for _ in range(4):
            await client.publish("orders", b"one")
            [(message_id, _)] = await client.fetch("orders")
            await client.nack("orders", message_id)
    assert "delivery_limit in orders" in (await typed("queues peek orders-dlq"))[1]
    for moved, choice in enumerate(("", "--reason delivery_limit"), 1):
        lost.clear()
        assert await typed(f"queues redrive orders --count 1 {choice}") == (0, "1 message moved out of orders-dlq")
        assert lost
        assert api.log.machine.ready_messages("orders") == moved
    assert await typed("queues redrive orders --count 9") == (0, "2 messages moved out of orders-dlq")


async def test_user_added_by_the_cli_has_only_the_granted_permissions_and_loses_access_while_disabled(
    api: Api, typed: Typed, tmp_path: Path
) -> None:
    (tmp_path / "new").write_text("secret")
    added = await typed(
        f"users create shop --producer orders --consumer returns --new-password-file {tmp_path / 'new'}"
    )
    assert added == (0, "user shop has the roles user.shop")
    shop = await logged_in(api.address, "shop", "secret")
    assert (await typed("users may shop SubmitMessage orders"))[0] == 0
    assert await typed("users may shop GetMessages orders") == (
        1,
        "no: the roles of user 'shop' do not allow GetMessages on 'orders'",
    )
    assert (await typed("users allow shop --consumer orders"))[0] == 0
    assert (await typed("users may shop GetMessages orders"))[0] == 0
    assert (await typed("users disable shop --yes"))[0] == 0
    with refused("UNAUTHENTICATED", "no valid auth token provided"):
        await shop.fetch("orders")
    await shop.close()
    assert (await typed("users may shop GetMessages orders"))[0] == 1
    assert (await typed("users enable shop"))[0] == 0
    assert (await typed("users may shop GetMessages orders"))[0] == 0
    assert (await typed("users delete shop --yes"))[0] == 0
    assert "user.shop" not in (await typed("roles list"))[1], "the role of its own is gone, too"


@pytest.mark.parametrize(
    ("question", "answer"),
    [
        ("shop ChangePassword", "yes: user 'shop' may do it"),
        ("shop ChangePassword shop", "yes: user 'shop' may do it"),
        ("shop ChangePassword ann", "no: the roles of user 'shop' do not allow CreateUser"),
        ("ann ChangePassword shop", "yes: user 'ann' may do it"),
        (f"ann ChangePassword {ADMIN}", f"no: the roles of user 'ann' do not allow ChangePassword on '{ADMIN}'"),
    ],
)
async def test_check_of_another_users_password_applies_the_rules_for_setting_it(
    api: Api, typed: Typed, question: str, answer: str
) -> None:
    await api.add_user("shop")
    await api.add_user("ann", "ADMIN")
    await typed("users allow shop --producer orders")
    assert await typed(f"users may {question}") == (int(answer.startswith("no")), answer)


async def test_adding_a_user_that_exists_changes_nothing(typed: Typed, tmp_path: Path) -> None:
    (tmp_path / "new").write_text("secret")
    add = f"users create shop --new-password-file {tmp_path / 'new'} --producer"
    assert (await typed(f"{add} orders"))[0] == 0
    assert await typed(f"{add} secrets") == (
        1,
        "sybline: user shop exists; `sybline users allow` adds permissions",
    )
    assert (await typed("users may shop SubmitMessage secrets"))[0] == 1


async def test_failed_user_creation_leaves_no_role(typed: Typed, tmp_path: Path) -> None:
    (tmp_path / "new").write_text("secret")
    status, said = await typed(f"users create shop/eu --producer orders --new-password-file {tmp_path / 'new'}")
    assert (status, "username must" in said) == (1, True)
    assert "user.shop" not in (await typed("roles list"))[1]


@pytest.mark.parametrize("option", ["--max-messages", "--max-bytes", "--max-attempts"])
async def test_out_of_range_number_is_a_usage_error(typed: Typed, option: str) -> None:
    with pytest.raises(SystemExit) as stopped:
        await typed(f"queues create orders {option} 99999999999999999999")
    assert stopped.value.code == 2


async def test_queues_allow_extends_an_access_list_and_disallow_rejects_removing_its_last_entry(
    api: Api, typed: Typed
) -> None:
    await api.add_user("shop", "PRODUCER")
    await typed("queues create orders")
    allowed = await typed("queues allow orders --publish shop --consume role:CONSUMER")
    assert allowed == (0, "only shop may publish; only role:CONSUMER may consume")
    status, text = await typed("publish orders one")
    assert (status, "; `sybline users may` says why" in text) == (1, True), text
    assert "the access list of queue 'orders'" in (await typed(f"users may {ADMIN} SubmitMessage orders"))[1]
    status, text = await typed("queues disallow orders --publish shop")
    assert (status, "an empty list restricts no user" in text) == (1, True)
    await api.add_user("ann", "PRODUCER")
    await typed("users delete shop --yes")
    assert (await typed("queues allow orders --publish ann"))[0] == 0, "a user on the list was deleted"
    assert await typed("queues allow orders --anyone") == (0, "decided by roles")


async def test_roles_and_sessions_are_shown_and_changed(api: Api, typed: Typed) -> None:
    put = await typed("roles put auditor --allow PeekQueue:* --deny PeekQueue:salaries --allow ListAccounts")
    assert put[0] == 0
    await api.add_user("ann", "auditor")
    shown = (await typed("roles show auditor"))[1].splitlines()
    assert [line.split(maxsplit=1) for line in shown] == [
        ["role", "auditor"],
        ["users", "1"],
        ["PeekQueue", "all, not salaries"],
        ["ListAccounts", "all"],
    ]
    assert await typed("roles show audit") == (1, "sybline: there is no role audit; `sybline roles list` shows all")
    async with api.client("ann"):
        assert "ann" in (await typed("sessions list ann"))[1]
        assert await typed("sessions end ann --yes") == (0, "1 session ended")
    assert "ROOT" in (await typed("whoami"))[1]
    assert (await typed("roles delete auditor"))[0] == 1


async def test_enabling_a_user_that_is_not_disabled_reports_that_nothing_changed(api: Api, typed: Typed) -> None:
    await api.add_user("shop")
    said = "sybline: user shop is not disabled; nothing was changed (NOT_FOUND, ROLE_NOT_ASSIGNED)"
    assert await typed("users enable shop") == (1, said)
    assert "USER_NOT_FOUND" in (await typed("users enable nobody"))[1]
