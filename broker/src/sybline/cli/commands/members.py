"""`sybline members …`: the commands that list, add, change and remove members.

Each change carries the version of the configuration that it is based on, so it is applied at most once. If its outcome
is unknown, it is retried with the same version. Then it is either applied now, or the version is stale and the
configuration shows whether the change was made.
"""

import argparse
import asyncio
import sys
from collections.abc import Callable, Coroutine
from dataclasses import dataclass
from typing import Any, Final

from sybline import limits
from sybline.cli.arguments import add_command, integer_parser
from sybline.cli.command_groups import AddArguments, argument
from sybline.cli.commands.member_tables import (
    describe_change,
    describe_forced_removal,
    describe_member,
    format_membership,
    format_status,
    format_stop_verdict,
    role_of,
)
from sybline.cli.member_client import PAUSE_S, CallFailed, CommandFailed, MemberClient, connected
from sybline.cli.output import CommandResult, add_output_arguments, describe_interruption, show_result
from sybline.cli.runner import WRONG_ARGUMENTS_STATUS, add_client_arguments, run_client
from sybline.cli.signals import run_until_stopped
from sybline.client.connections.access import Access
from sybline.util.shell import format_command
from sybline.v1 import admin_pb2 as admin

_WAIT_S: Final = 30.0
_ADD_WAIT_S: Final = 600.0  # a learner may have a lot to receive
_REACH_S: Final = 30.0  # for a member that was just started to listen
_PROGRESS_S: Final = 2.0  # between two lines about a learner that catches up
_LEADERLESS: Final = ("status", "may-stop")  # and `list --own-view`
_IsDone = Callable[[admin.Configuration], bool]
_Work = Callable[["_MembersCommandContext"], Coroutine[None, None, CommandResult]]

_EXAMPLES: Final = """\
examples:
  sybline members list --server broker-0:2221 --password-file pw
  kubectl exec orders-0 -- sybline members list    in a pod, no arguments are needed
  sybline members add broker-3:1111                add a learner and promote it once it has caught up
  sybline members may-stop 2 && kubectl delete pod broker-1
  sybline members remove 2

Any member can be the server. Exit status 0: success, or yes; 1: failure, or no; 2: invalid arguments.
More: docs/operations/without-kubernetes.md
"""
_ID: Final = argument("id", type=integer_parser(1), metavar="ID", help="member ID")
_VERSION: Final = argument(
    "--expected-version",
    type=integer_parser(0),
    metavar="N",
    help="fail unless the configuration has this version (default: the current one)",
)


class _MemberCommandGroup:
    """Like `CommandGroup`, but each command has its own default timeout, and some work without a leader."""

    def __init__(self) -> None:
        self._commands: list[Callable[[Any], None]] = []

    def command(
        self,
        name: str,
        text: str,
        *arguments: AddArguments,
        wait_s: float = _WAIT_S,
        may_watch: bool = False,
    ) -> Callable[[_Work], _Work]:
        """Return a decorator that declares a command. `wait_s` is the default of its --timeout."""

        def declare(work: _Work) -> _Work:
            def add_to(actions: Any) -> None:
                parser = add_command(actions, name, text)
                add_output_arguments(parser, may_watch=may_watch)
                add_client_arguments(parser, timeout_s=wait_s)
                parser.set_defaults(run=_run, action=name, work=work)
                for add in arguments:
                    add(parser)

            self._commands.append(add_to)
            return work

        return declare

    def add_arguments(self, parser: argparse.ArgumentParser) -> None:
        """Add the commands to the group's parser."""
        parser.epilog = _EXAMPLES
        actions = parser.add_subparsers(title="commands", metavar="COMMAND", required=True)
        for add_to in self._commands:
            add_to(actions)


MEMBERS: Final = _MemberCommandGroup()


def _run(arguments: argparse.Namespace) -> int:
    """Run the command and return the exit status."""
    return run_client(
        arguments,
        lambda access: _confirm_and_run(arguments, access),
        if_stopped=describe_interruption(arguments, "the change may have been made, see `sybline members list`"),
    )


def _confirm_and_run(arguments: argparse.Namespace, access: Access) -> int:
    if arguments.action == "remove" and arguments.force and not arguments.yes:
        print(run_until_stopped(explain_forced_removal(arguments, access)), file=sys.stderr)
        if not sys.stdin.isatty():
            print("sybline: there is no terminal to ask at: add --yes to remove it", file=sys.stderr)
            return WRONG_ARGUMENTS_STATUS
        if input("remove it by force? [y/N] ").strip().lower() not in ("y", "yes"):
            print("sybline: nothing was done", file=sys.stderr)
            return 1
    return run_until_stopped(run_command(arguments, access))


async def run_command(arguments: argparse.Namespace, access: Access) -> int:
    """Run the command that the arguments name and return the exit status.

    Raises:
        CommandFailed: the command failed or timed out.
    """
    needs_leader = arguments.action not in _LEADERLESS and not (arguments.action == "list" and arguments.own_view)
    async with connected(access.for_administration(), timeout_s=arguments.timeout, needs_leader=needs_leader) as client:
        return await show_result(client, arguments, lambda: arguments.work(_MembersCommandContext(client, arguments)))


async def explain_forced_removal(arguments: argparse.Namespace, access: Access) -> str:
    """Return the warning to show before `sybline members remove --force` asks for confirmation.

    Raises:
        CommandFailed: the call failed.
    """
    async with connected(access.for_administration(), timeout_s=arguments.timeout) as client:
        request = admin.MayStopRequest(id=arguments.id)
        return describe_forced_removal(await client.call("MayStop", request), arguments.id)


@dataclass(frozen=True, slots=True)
class _MembersCommandContext:
    """The client and parsed arguments of a running `sybline members` command, with shared helpers."""

    client: MemberClient
    arguments: argparse.Namespace

    def print_progress(self, line: str) -> None:
        """Print a progress line on standard error, so that standard output has only the result."""
        print(line, file=sys.stderr, flush=True)

    async def membership(self, *, own_view: bool = False) -> admin.Membership:
        """Return the leader's view of the membership, or the connected member's own view."""
        request = admin.ListMembersRequest(own_view=own_view)
        response: admin.ListMembersResponse = await self.client.call("ListMembers", request)
        return response.membership

    async def expected_version(self) -> int:
        """Return the configuration version to compare-and-swap on: --expected-version, or else the current one."""
        given: int | None = self.arguments.expected_version
        if given is not None:
            return given
        return (await self.membership()).configuration.version

    async def change_membership(self, method: str, request: Any, is_done: _IsDone) -> admin.Configuration:
        """Send a membership change, with retries. Its expected version ensures that it is applied at most once.

        Raises:
            CallFailed: the change was rejected.
            CommandFailed: its outcome was not known in time.
        """
        may_be_made = False
        while True:
            try:
                response = await self.client.call(method, request)
            except CallFailed as error:
                may_be_made = may_be_made or error.is_outcome_unknown
                if not error.is_transient:
                    return await self._configuration_if_already_applied(error, is_done, may_be_made=may_be_made)
                last = error
            else:
                configuration: admin.Configuration = response.configuration
                return configuration
            if self.client.remaining_s <= PAUSE_S:
                raise last
            await asyncio.sleep(PAUSE_S)

    async def _configuration_if_already_applied(
        self, error: CallFailed, is_done: _IsDone, *, may_be_made: bool
    ) -> admin.Configuration:
        """Return the configuration if an earlier attempt already applied the rejected change; otherwise raise."""
        if may_be_made:
            configuration = (await self.membership()).configuration
            if is_done(configuration):
                return configuration
        raise error


# --- queries ---
@MEMBERS.command(
    "list",
    "list the members and their state",
    argument("--own-view", action="store_true", help="show the local view of --server; works without a leader"),
    may_watch=True,
)
async def _list(session: _MembersCommandContext) -> CommandResult:
    view = await session.membership(own_view=session.arguments.own_view)
    return CommandResult(view, format_membership(view))


@MEMBERS.command("status", "show the state, log and disk of the member at --server", may_watch=True)
async def _status(session: _MembersCommandContext) -> CommandResult:
    status = await session.client.call("MemberStatus", admin.MemberStatusRequest())
    return CommandResult(status, format_status(status))


@MEMBERS.command("may-stop", "check whether it is safe to stop a member now", _ID)
async def _may_stop(session: _MembersCommandContext) -> CommandResult:
    member = session.arguments.id
    verdict = await session.client.call("MayStop", admin.MayStopRequest(id=member))
    return CommandResult(verdict, format_stop_verdict(verdict), 0 if verdict.allowed else 1)


# --- changes ---
@MEMBERS.command(
    "add",
    "add a running, empty member and make it a voter",
    argument("address", metavar="HOST:PORT", help="peer address of the new member"),
    argument("--name", default="", help="display name (default: the member's own name)"),
    argument("--learner", action="store_true", help="add it as a learner, and do not promote it"),
    _VERSION,
    wait_s=_ADD_WAIT_S,
)
async def _add(session: _MembersCommandContext) -> CommandResult:
    """Add a learner and promote it when it has caught up. An earlier run may have added it already."""
    arguments = session.arguments
    await _wait_for_listener(session, arguments.address)
    request = admin.AddMemberRequest(
        address=arguments.address, name=arguments.name, expected_version=await session.expected_version()
    )
    try:
        configuration = await session.change_membership(
            "AddMember", request, lambda now: _find_by_address(now, arguments.address) is not None
        )
        failure = CommandFailed("the new member was removed again by another command")
    except CallFailed as error:
        if error.reason != "ALREADY_MEMBER":
            raise
        configuration, failure = (await session.membership()).configuration, error
    member = _find_by_address(configuration, arguments.address)
    if member is None:
        raise failure
    session.print_progress(f"{describe_member(member)} is a {role_of(member)}")
    if member.role == admin.MEMBER_ROLE_LEARNER and not arguments.learner:
        configuration = await _promote_when_caught_up(session, member)
    return _build_change_result(configuration, member.id)


async def _wait_for_listener(session: _MembersCommandContext, address: str) -> None:
    """Wait until a member responds at the address, because it may have just been started.

    Raises:
        CallFailed: no member responded in time.
    """
    is_reported, clock = False, asyncio.get_running_loop().time
    ends_s = clock() + min(_REACH_S, session.client.remaining_s)
    while True:
        try:
            await session.client.call("IdentifyMember", admin.IdentifyMemberRequest(address=address))
            return
        except CallFailed as error:
            is_early = error.failure.is_busy or error.reason == "UNREACHABLE"
            if not is_early or clock() + PAUSE_S >= ends_s:
                raise
            if not is_reported:
                session.print_progress(f"waiting for a member at {address}")
                is_reported = True
        await asyncio.sleep(PAUSE_S)


async def _promote_when_caught_up(session: _MembersCommandContext, member: admin.Member) -> admin.Configuration:
    """Wait until the learner has caught up, and promote it. Transient errors are retried until the deadline."""
    name = describe_member(member)
    reported, reported_s, text = "", 0.0, ""
    while True:
        try:
            configuration, text = await _try_to_promote(session, member.id)
            if configuration is not None:
                return configuration
        except CallFailed as error:
            if not (error.is_transient or error.is_conflict):
                raise
            if (
                not text or session.client.remaining_s > PAUSE_S
            ):  # otherwise the call failed because of the command's deadline
                text = str(error)
        now_s = asyncio.get_running_loop().time()
        if text != reported and now_s - reported_s >= _PROGRESS_S:
            session.print_progress(f"{name}: {text}")
            reported, reported_s = text, now_s
        if session.client.remaining_s <= PAUSE_S:
            raise CommandFailed(
                f"{name} is still a learner after {session.arguments.timeout:g} s ({text}); "
                + _advise_on_unpromoted_learner(member.id)
            )
        await asyncio.sleep(PAUSE_S)


def _advise_on_unpromoted_learner(member: int) -> str:
    """Return the next steps after a timeout. The leader cannot know whether the learner has recorded a removal."""
    promote, remove = (format_command("sybline", "members", action, member) for action in ("promote", "remove"))
    advice = f"if it catches up, promote it later: {promote}"
    if member >= limits.DRAWN_MEMBER_ID_MIN:
        return advice
    return (
        f"{advice}. Its ID shows that it was first started with member.bootstrap. If its log says that it was removed, "
        f"run `{remove}`, empty its data directory, start it without member.bootstrap, and add "
        "it again"
    )


async def _try_to_promote(session: _MembersCommandContext, member: int) -> tuple[admin.Configuration | None, str]:
    """Promote a learner if it has caught up. Return (new configuration or None if not promoted, status text)."""
    view = await session.membership()
    each = next((each for each in view.members if each.member.id == member), None)
    if each is None:
        raise CommandFailed(f"member {member} was removed before it had caught up")
    if each.member.role == admin.MEMBER_ROLE_VOTER:
        return view.configuration, "a voter"
    if not each.connected:
        return None, "the leader cannot reach it"
    if not (each.healthy and each.caught_up):
        return None, each.unhealthy_because or f"{each.lag_entries:,} entries behind"
    request = admin.PromoteMemberRequest(id=member, expected_version=view.configuration.version)
    response = await session.client.call("PromoteMember", request)
    return response.configuration, "a voter"


@MEMBERS.command("promote", "promote a caught-up learner to voter", _ID, _VERSION)
async def _promote(session: _MembersCommandContext) -> CommandResult:
    member = session.arguments.id
    request = admin.PromoteMemberRequest(id=member, expected_version=await session.expected_version())

    def is_done(now: admin.Configuration) -> bool:
        found = _find_by_id(now, member)
        return found is not None and found.role == admin.MEMBER_ROLE_VOTER

    configuration = await session.change_membership("PromoteMember", request, is_done)
    return _build_change_result(configuration, member)


@MEMBERS.command(
    "remove",
    "remove a member permanently",
    _ID,
    argument(
        "--force",
        action="store_true",
        help="remove it even if the remaining healthy voters are not a quorum, or are all damaged",
    ),
    argument("--yes", action="store_true", help="do not ask for confirmation of --force"),
    argument("--drain", action="store_true", help="first let the jobs of its AMQP workers end, within --timeout"),
    _VERSION,
)
async def _remove(session: _MembersCommandContext) -> CommandResult:
    arguments = session.arguments
    request = admin.RemoveMemberRequest(
        id=arguments.id, force=arguments.force, expected_version=await session.expected_version()
    )
    if arguments.drain:
        await _drain(session, arguments.id)
    configuration = await session.change_membership(
        "RemoveMember", request, lambda now: _find_by_id(now, arguments.id) is None
    )
    return _build_change_result(configuration, arguments.id)


async def _drain(session: _MembersCommandContext, member: int) -> None:
    """Wait until a member has closed its AMQP connections, or raise CommandFailed."""
    request, reported = admin.DrainMemberRequest(id=member), 0
    while left := (await session.client.call_with_retries("DrainMember", request)).connections:
        if left != reported:
            session.print_progress(f"member {member} is draining; AMQP connections left: {left:,}")
            reported = left
        if session.client.remaining_s <= _PROGRESS_S:
            raise CommandFailed(
                f"member {member} is still draining after {session.arguments.timeout:g} s, and was not removed: "
                "run the command again, with a --timeout above amqp.drain_s"
            )
        await asyncio.sleep(PAUSE_S)


@MEMBERS.command(
    "update",
    "change the address of a member",
    _ID,
    argument("address", metavar="HOST:PORT", help="new peer address"),
    _VERSION,
)
async def _update(session: _MembersCommandContext) -> CommandResult:
    arguments = session.arguments
    request = admin.UpdateMemberRequest(
        id=arguments.id, address=arguments.address, expected_version=await session.expected_version()
    )

    def is_done(now: admin.Configuration) -> bool:
        found = _find_by_id(now, arguments.id)
        return found is not None and found.address == arguments.address

    configuration = await session.change_membership("UpdateMember", request, is_done)
    return _build_change_result(configuration, arguments.id)


@MEMBERS.command(
    "transfer-leadership",
    "transfer leadership to another member",
    argument(
        "id",
        type=integer_parser(1),
        nargs="?",
        default=0,
        metavar="ID",
        help="ID of the new leader (default: the member with the longest log and no alarm)",
    ),
)
async def _transfer_leadership(session: _MembersCommandContext) -> CommandResult:
    target = session.arguments.id
    before = (await session.membership()).leader
    try:
        response = await session.client.call("TransferLeadership", admin.TransferLeadershipRequest(target=target))
    except CallFailed as error:
        if not error.is_outcome_unknown:
            raise
        response = admin.TransferLeadershipResponse(leader=(await session.membership()).leader)
        if response.leader == before or target not in (0, response.leader):
            raise
    return CommandResult(response, f"member {response.leader} is the leader")


# --- helpers ---
def _build_change_result(configuration: admin.Configuration, member: int) -> CommandResult:
    return CommandResult(configuration, describe_change(configuration, _find_by_id(configuration, member), member))


def _find_by_id(configuration: admin.Configuration, member: int) -> admin.Member | None:
    return next((each for each in configuration.members if each.id == member), None)


def _find_by_address(configuration: admin.Configuration, address: str) -> admin.Member | None:
    return next((each for each in configuration.members if each.address == address), None)
