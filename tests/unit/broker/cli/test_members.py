"""`sybline members …`: arguments, output, retries and exit status."""

import asyncio
import json
import math
from dataclasses import replace

import pytest

from sybline.cli.commands import members
from sybline.cli.commands.members import explain_forced_removal, run_command
from sybline.cli.main import main
from sybline.cli.member_client import CallFailed, CommandFailed
from sybline.client.connections.access import Access
from sybline.errors import (
    Behind,
    DeadlinePassed,
    DiskFull,
    NoLeader,
    NotProposed,
    OutcomeUnknown,
    Overloaded,
    SyblineError,
)
from sybline.membership.configuration import (
    AddLearner,
    ChangeReason,
    ChangeRejected,
    Promote,
    Remove,
    with_learner,
    with_promoted,
)
from sybline.replication.interface import MemberIdentity
from sybline.service.context import CertificateInUse
from sybline.state_machine import versions
from tests.support.admin_cli import Run, parse
from tests.support.api_server import Api
from tests.support.cluster import ADMIN, ADMIN_PASSWORD
from tests.support.memory_membership import JOINER
from tests.support.waiting import wait_for

pytestmark = pytest.mark.slow

NEW = "host-9:1111"


def rows(text: str) -> list[list[str]]:
    return [line.split() for line in text.splitlines()]


# --- arguments ---
@pytest.mark.parametrize(
    "arguments",
    [
        [],
        ["list", "extra"],
        ["may-stop"],
        ["may-stop", "0"],
        ["may-stop", "two"],
        ["add"],
        ["promote", "-1"],
        ["remove", "3", "--expected-version", "-1"],
        ["update", "3"],
        ["list", "--timeout", "0"],
        ["list", "--timeout", "nan"],
        ["explode"],
    ],
)
def test_invalid_arguments_exit_with_status_2(arguments: list[str], capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as ended:
        main(["members", *arguments])
    assert ended.value.code == 2
    assert "usage: sybline" in capsys.readouterr().err


# --- looking ---
async def test_list_names_a_member_with_a_wrong_clock(api: Api, run: Run, capsys: pytest.CaptureFixture[str]) -> None:
    api.log.skews_ms = {1: 0, 2: 40, 3: -60_000}
    assert await run("list") == 0
    assert capsys.readouterr().out.splitlines()[-1] == (
        "clocks differ: compared with member 1, member 3 (m3) is 60 s behind; synchronise the clocks with NTP"
    )


async def test_list_names_the_members_that_block_the_state_version_upgrade(
    api: Api, run: Run, capsys: pytest.CaptureFixture[str]
) -> None:
    api.log.state_version, api.log.known_versions = 1, {2: 1}
    assert await run("list") == 0
    headline = capsys.readouterr().out.splitlines()[0]
    assert headline.endswith(", state version 1 (member 2 (m2) runs an earlier version of Sybline)")


async def test_list_prints_a_table(api: Api, run: Run, capsys: pytest.CaptureFixture[str]) -> None:
    api.log.lags = {2: 12_345}
    api.log.heard_ages_s = {3: math.inf}
    api.log.configuration = with_learner(api.log.configuration, JOINER, "", NEW)
    assert await run("list") == 0
    headline, *table = capsys.readouterr().out.splitlines()
    assert headline == "configuration 5, term 5, leader 1, confirmed by a quorum, state version 12"
    assert [line.split() for line in table] == [
        ["ID", "NAME", "ADDRESS", "ROLE", "LAG", "HEARTBEAT", "STATE"],
        ["1", "m1", "host-1:1111", "voter", "0", "-", "Leader"],
        ["2", "m2", "host-2:1111", "voter", "12,345", "0.1", "s", "ago", "Catching", "up"],
        ["3", "m3", "host-3:1111", "voter", "0", "-", "Disconnected"],
        [str(JOINER), "-", NEW, "learner", "0", "0.1", "s", "ago", "Follower"],
    ]


def lose_leader(api: Api) -> None:
    """Make all calls, including logins, fail for lack of a leader."""
    api.log.error, api.log.leading = NoLeader("nobody leads"), None


async def test_listing_members_without_a_leader_works_only_with_the_own_view_flag(
    api: Api, run: Run, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sybline.client.retries.PAUSE_S", (60.0, 60.0))  # so there is no time for another login
    lose_leader(api)
    api.log.is_committed = False
    access = Access((api.address,), ADMIN, ADMIN_PASSWORD, "")
    with pytest.raises(CallFailed, match="UNAVAILABLE, NO_LEADER"):
        await run_command(parse("list", "--timeout", "60"), access)
    assert await run("list", "--own-view") == 0
    headline = capsys.readouterr().out.splitlines()[0]
    assert headline == (
        "configuration 4 (not committed yet), term 5, no leader is known, local view of member 1, state version 12"
    )


async def test_status_and_may_stop_commands_work_without_a_leader(
    api: Api, run: Run, capsys: pytest.CaptureFixture[str]
) -> None:
    lose_leader(api)
    assert await run("status") == 0
    assert "1 (m1), voter, leader" in capsys.readouterr().out
    assert await run("may-stop", "2", "--output", "json") == 1
    assert json.loads(capsys.readouterr().out)["reason"] == "view_unconfirmed"


@pytest.mark.parametrize("refusal", [Behind("x"), Overloaded("pending proposals"), NotProposed("x"), DiskFull(2)])
async def test_local_status_is_available_while_logins_fail(api: Api, run: Run, refusal: SyblineError) -> None:
    api.log.error = refusal
    assert await run("status") == 0
    assert await run("list", "--own-view") == 0
    assert await run("may-stop", "2") == 0


async def test_without_a_leader_the_error_reports_that_only_the_first_administrator_can_log_in(api: Api) -> None:
    await api.add_user("ann", "ADMIN")
    lose_leader(api)
    with pytest.raises(CommandFailed, match="a member authenticates only its first administrator"):
        await run_command(parse("status", "--timeout", "60"), Access((api.address,), "ann", "ann", ""))


async def test_json_member_list_includes_fields_with_zero_values(run: Run, capsys: pytest.CaptureFixture[str]) -> None:
    assert await run("list", "--output", "json") == 0
    shown = json.loads(capsys.readouterr().out)
    assert shown["configuration"]["version"] == 4
    assert [each["member"]["id"] for each in shown["members"]] == [1, 2, 3]
    assert shown["members"][1]["healthy"] is True
    assert shown["members"][1]["lag_entries"] == 0


async def test_status_shows_the_queried_member(api: Api, run: Run, capsys: pytest.CaptureFixture[str]) -> None:
    api.health_info = replace(
        api.health_info, certificates=(CertificateInUse("clients", 3 * 86_400.0, ends_soon=True),)
    )
    assert await run("status") == 0
    shown = dict(line.split(maxsplit=1) for line in capsys.readouterr().out.splitlines())
    assert shown["member"] == "1 (m1), voter, leader"
    assert shown["ready"] == "yes"
    assert shown["publishes"] == "accepted"
    assert shown["disk"] == "5.0 GiB free"
    assert shown["certificates"] == "for clients expires in 3 d, renew it"
    assert shown["log"].endswith("3.0 MiB, of these 1.0 MiB queued messages")


async def test_may_stop_command_prints_its_verdict_and_sets_the_exit_status(
    api: Api, run: Run, capsys: pytest.CaptureFixture[str]
) -> None:
    assert await run("may-stop", "2") == 0
    assert capsys.readouterr().out.startswith("yes: 2 of 3 voters are healthy and caught up")
    assert await run("may-stop", "1") == 1
    no, hint, *_ = capsys.readouterr().out.splitlines()
    assert no.startswith("no: member 1 is the leader: transfer leadership first")
    assert hint.split() == ["sybline", "members", "transfer-leadership", "2"]
    api.log.heard_ages_s = {3: math.inf}
    assert await run("may-stop", "2", "--output", "json") == 1
    assert json.loads(capsys.readouterr().out)["reason"] == "too_few_healthy"


# --- adding ---
async def test_add_waits_until_the_learner_has_caught_up_and_promotes_it(
    api: Api, run: Run, capsys: pytest.CaptureFixture[str]
) -> None:
    api.log.lags = {JOINER: 9_000}
    api.log.on_view = lambda: api.log.lags.update({JOINER: api.log.lags[JOINER] - 2_000})
    assert await run("add", NEW) == 0
    said = capsys.readouterr()
    assert said.out == f"member {JOINER} (nine) at {NEW} is a voter (configuration 6)\n"
    assert f"member {JOINER} (nine) is a learner" in said.err
    assert "5,000 entries behind" in said.err
    assert [change for change, _ in api.log.changes] == [AddLearner(JOINER, "nine", NEW), Promote(JOINER)]


async def test_add_retries_until_the_new_member_is_reachable(
    api: Api, run: Run, capsys: pytest.CaptureFixture[str]
) -> None:
    listener = api.log.listeners.pop(NEW)
    adding = asyncio.create_task(run("add", NEW))
    refused = ("/sybline.v1.Admin/IdentifyMember", "FAILED_PRECONDITION")
    await wait_for(lambda: api.metrics.handled[refused], what="no member answers yet")
    api.log.listeners[NEW] = listener
    assert await adding == 0
    assert f"waiting for a member at {NEW}" in capsys.readouterr().err


async def test_add_times_out_on_an_unreachable_address(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(members, "_REACH_S", 0.5)
    access = Access((api.address,), ADMIN, ADMIN_PASSWORD, "")
    with pytest.raises(CallFailed, match="no member responds at 'host-8:1111'"):
        await run_command(parse("add", "host-8:1111"), access)
    assert api.log.changes == []


async def test_add_can_skip_promotion_and_set_a_name(api: Api, run: Run, capsys: pytest.CaptureFixture[str]) -> None:
    assert await run("add", NEW, "--learner", "--name", "rack 7") == 0
    assert capsys.readouterr().out == (f"member {JOINER} (rack 7) at {NEW} is a learner (configuration 5)\n")


async def test_add_resumes_with_a_previously_added_learner(api: Api, run: Run) -> None:
    api.log.configuration = with_learner(api.log.configuration, JOINER, "nine", NEW)
    assert await run("add", NEW) == 0
    assert api.log.configuration.get(JOINER).voter


async def test_adding_an_existing_voter_is_a_no_op(api: Api, run: Run) -> None:
    joined = with_learner(api.log.configuration, JOINER, "nine", NEW)
    api.log.configuration = with_promoted(joined, JOINER)
    assert await run("add", NEW) == 0
    assert api.log.configuration.version == 6


async def test_add_explains_how_to_resume_after_a_catch_up_timeout(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(members, "PAUSE_S", 60.0)  # so there is no time for another look
    api.log.lags = {JOINER: 90_000}
    access = Access((api.address,), ADMIN, ADMIN_PASSWORD, "")
    with pytest.raises(CommandFailed, match=f"90,000 entries behind.*members promote {JOINER}"):
        await run_command(parse("add", NEW, "--timeout", "60"), access)


@pytest.mark.parametrize(("member", "has_bootstrapped"), [(9, True), (1 << 20, False)])
async def test_add_timeout_names_bootstrap_for_a_learner_with_a_configured_id(
    api: Api, monkeypatch: pytest.MonkeyPatch, member: int, has_bootstrapped: bool
) -> None:
    async def identify(_address: str, **_: float) -> MemberIdentity:
        return MemberIdentity(member, "", 0, versions.KNOWN)

    monkeypatch.setattr(members, "PAUSE_S", 60.0)
    monkeypatch.setattr(api.log, "identify", identify)
    api.log.lags = {member: 90_000}
    access = Access((api.address,), ADMIN, ADMIN_PASSWORD, "")
    with pytest.raises(CommandFailed, match=f"if it catches up.*members promote {member}") as failed:
        await run_command(parse("add", NEW, "--timeout", "60"), access)
    text = str(failed.value)
    assert ("member.bootstrap" in text, f"members remove {member}" in text) == (has_bootstrapped, has_bootstrapped)


async def test_add_survives_concurrent_configuration_changes(api: Api, run: Run) -> None:
    """The promotion rereads the configuration, so a stale version does not fail it."""
    refusals = [
        ChangeRejected(ChangeReason.ALREADY_MEMBER, "it is there"),
        ChangeRejected(ChangeReason.VERSION, "stale"),
        ChangeRejected(ChangeReason.NOT_CAUGHT_UP, "not yet"),
        ChangeRejected(ChangeReason.PENDING, "busy"),
    ]
    await run("add", NEW, "--learner")
    api.log.refuse_next = refusals
    assert await run("add", NEW) == 0
    assert refusals == []


async def test_add_stops_waiting_if_the_learner_is_removed(api: Api, run: Run) -> None:
    api.log.lags = {JOINER: 5_000}

    def remove() -> None:
        api.log.configuration = api.log.configuration.__class__(9, 77, api.log.configuration.members[:3])

    await run("add", NEW, "--learner")
    api.log.on_view = remove
    with pytest.raises(CommandFailed, match="removed"):
        await run("add", NEW)


# --- other changes ---
async def test_member_update_and_remove_succeed_without_expected_version_and_print_the_new_version(
    api: Api, run: Run, capsys: pytest.CaptureFixture[str]
) -> None:
    assert await run("update", "3", "host-3:2222") == 0
    assert await run("remove", "3") == 0
    assert capsys.readouterr().out.splitlines() == [
        "member 3 (m3) at host-3:2222 is a voter (configuration 5)",
        "member 3 is removed (configuration 6)",
    ]


async def test_member_removal_is_aborted_unless_expected_version_matches(api: Api, run: Run) -> None:
    with pytest.raises(CallFailed, match="ABORTED, VERSION"):
        await run("remove", "3", "--expected-version", "3")
    assert await run("remove", "3", "--expected-version", "4") == 0


@pytest.mark.parametrize("lost", [OutcomeUnknown("x"), DeadlinePassed("x")])
async def test_membership_change_retried_after_a_lost_reply_succeeds_and_is_applied_once(
    api: Api, run: Run, lost: OutcomeUnknown
) -> None:
    api.log.lost_change = lost
    assert await run("remove", "3") == 0
    assert api.log.configuration.version == 5
    assert len(api.log.changes) == 2


async def test_a_change_is_resent_while_there_is_no_leader(api: Api, run: Run) -> None:
    api.log.refuse_next = [NoLeader("x"), ChangeRejected(ChangeReason.PENDING, "busy")]
    assert await run("remove", "3") == 0
    assert len(api.log.changes) == 3


async def test_a_rejected_change_is_not_retried(api: Api, run: Run) -> None:
    with pytest.raises(CallFailed, match=r"there is no member 8 \(NOT_FOUND, UNKNOWN_MEMBER\)"):
        await run("remove", "8")
    assert len(api.log.changes) == 1


async def test_forced_removal_sends_the_force_flag(api: Api, run: Run) -> None:
    assert await run("remove", "3", "--force", "--yes") == 0
    assert api.log.changes == [(Remove(3), True)]


async def test_forced_removal_warns_of_its_risks_first(api: Api) -> None:
    api.log.heard_ages_s = {2: math.inf}
    access = Access((api.address,), ADMIN, ADMIN_PASSWORD, "")
    text = await explain_forced_removal(parse("remove", "3", "--force"), access)
    assert "healthy and caught up are: 1." in text
    assert api.log.changes == []


async def test_leadership_transfers_to_the_named_member(api: Api, run: Run, capsys: pytest.CaptureFixture[str]) -> None:
    assert await run("transfer-leadership", "3") == 0
    assert await run("transfer-leadership") == 0
    assert capsys.readouterr().out.splitlines() == ["member 3 is the leader", "member 1 is the leader"]
