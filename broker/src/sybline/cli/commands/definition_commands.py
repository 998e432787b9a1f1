"""The implementation of `sybline definitions …`, one function per command."""

import sys
from argparse import Namespace
from collections.abc import Iterable
from textwrap import indent
from typing import Any, Final

from sybline.cli.arguments import UsageError, print_diagnostics
from sybline.cli.member_client import CommandFailed, MemberClient
from sybline.cli.output import CommandResult
from sybline.cli.runner import confirm_losses
from sybline.definitions.batches import extra_timeout_s
from sybline.definitions.changes import ChangePlan
from sybline.definitions.execution import make_change, make_changes
from sybline.definitions.model import Change, Definitions, InvalidDefinitions, VhostApiCall
from sybline.definitions.planning import describe_effects_on_queues, export_definitions, plan_changes
from sybline.definitions.rabbitmq.accounts import UserImportOptions
from sybline.definitions.rabbitmq.conversion import Conversion, plan_import
from sybline.definitions.rabbitmq.omissions import describe_omissions
from sybline.definitions.rabbitmq.readiness import build_import_report
from sybline.util.text import escape_controls
from sybline.v1.accounts_pb2 import CreateUserRequest


async def export(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Return the definitions of the cluster."""
    try:
        content, warnings = await export_definitions(
            _build_caller(client, arguments), password_hashes=arguments.password_hashes
        )
    except InvalidDefinitions as error:
        raise CommandFailed(str(error)) from error
    print_diagnostics(warnings, kind="warning: ")
    return CommandResult(content, "")


async def diff(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Return the changes that `apply` or `import` would make, with exit status 1 if there are any."""
    if arguments.export is None:
        plan = await _plan_apply(client, arguments, is_dry_run=True)
        _print_plan_warnings(plan, arguments.wanted)
    else:
        plan, converted = await _plan_import(
            client, arguments, UserImportOptions(with_all=arguments.all_vhosts), is_dry_run=True
        )
        if converted.omissions:
            print(describe_omissions(converted.omissions), file=sys.stderr)
    await _print_effects_on_queues(client, arguments, plan, with_matches=True)
    changes = plan.changes
    return CommandResult(
        [change.text for change in changes], _format_changes(changes) or "nothing to change", int(bool(changes))
    )


async def preview_apply(client: MemberClient, arguments: Namespace) -> str | None:
    """Return the deletions that `apply` would make, one per line, or None if there are none."""
    plan = await _plan_apply(client, arguments)
    deletions = [change for change in plan.changes if change.is_deletion]
    arguments.confirmed = {change.action for change in deletions}
    if not deletions:
        return None
    await _print_effects_on_queues(client, arguments, plan, with_matches=False)
    return f"the file would\n{indent(_format_changes(deletions), '  ')}\n"


async def apply(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Apply the changes. An error rolls nothing back; applying the file again makes the remaining changes."""
    plan = await _plan_apply(client, arguments)
    changes = _print_plan_warnings(plan, arguments.wanted)
    unconfirmed = {change.action for change in changes if change.is_deletion} - arguments.confirmed
    if unconfirmed and not arguments.yes:
        raise CommandFailed(
            f"the cluster has changed since the preview, and applying the file would now also {min(unconfirmed)}; "
            "nothing was changed"
        )
    if not arguments.confirmed:  # Otherwise, they came with the question.
        confirm_losses(arguments, await _describe_effects_on_queues(client, arguments, plan, with_matches=False))
    await _apply_changes(client, arguments, plan)
    return CommandResult([change.text for change in changes], _format_changes(changes) or "nothing to change")


async def import_rabbitmq_definitions(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Import the missing objects from a RabbitMQ definitions export, and return the changes and the report."""
    plan, converted = await _plan_import(client, arguments, arguments.logins, is_dry_run=arguments.dry_run)
    changes = plan.changes
    if arguments.dry_run:
        await _print_effects_on_queues(client, arguments, plan, with_matches=True)
    else:
        confirm_losses(arguments, await _describe_effects_on_queues(client, arguments, plan, with_matches=False))
        await _apply_changes(client, arguments, plan)
    report = build_import_report(arguments.export, converted, arguments.traffic)
    vhosts = [name for name, queues in converted.queues.items() if queues] or [*converted.queues]
    data = {
        "vhost": vhosts[0] or "/" if len(vhosts) == 1 else "/",  # The one that has the export's queues.
        "dry_run": arguments.dry_run,
        "changes": [change.text for change in changes],
        **report.as_data(),
    }
    parts = (
        _format_changes(changes) or "nothing to change",
        report.describe(),
        "This was a dry run; nothing was changed." if arguments.dry_run else "",
    )
    return CommandResult(data, "\n\n".join(filter(None, parts)))


async def _print_effects_on_queues(
    client: MemberClient, arguments: Namespace, plan: ChangePlan, *, with_matches: bool
) -> None:
    lines = await _describe_effects_on_queues(client, arguments, plan, with_matches=with_matches)
    print_diagnostics(map(escape_controls, lines))


async def _describe_effects_on_queues(
    client: MemberClient, arguments: Namespace, plan: ChangePlan, *, with_matches: bool
) -> list[str]:
    call = _build_caller(client, arguments, extra_s=max(map(extra_timeout_s, plan.previews), default=0))
    return await describe_effects_on_queues(call, plan, CommandFailed, with_matches=with_matches)


async def _apply_changes(client: MemberClient, arguments: Namespace, plan: ChangePlan) -> None:
    async def make(change: Change) -> None:
        async def call(method: str, request: Any, *, vhost: str = "") -> Any:
            client.extend_deadline(arguments.timeout + extra_timeout_s(change))
            return await client.call_with_retries(method, request, vhost=vhost)

        await make_change(call, change)

    if failure := await make_changes(make, plan.calls, CommandFailed, InvalidDefinitions):
        change, error, done = failure
        made = f"{done} of {len(plan.changes)} changes were made; {arguments.action} the file again for the rest"
        raise CommandFailed(f"{change.action}: {error}; {made}") from error


def _build_caller(client: MemberClient, arguments: Namespace, *, extra_s: int = 0) -> VhostApiCall:
    async def call(method: str, request: Any, *, vhost: str = "") -> Any:
        client.extend_deadline(arguments.timeout + extra_s)
        return await client.call(method, request, vhost=vhost)

    return call


async def _plan_apply(client: MemberClient, arguments: Namespace, *, is_dry_run: bool = False) -> ChangePlan:
    call = _build_caller(client, arguments)
    try:
        return await plan_changes(call, arguments.wanted, delete=arguments.delete, is_dry_run=is_dry_run)
    except InvalidDefinitions as error:
        raise UsageError(str(error)) from error


async def _plan_import(
    client: MemberClient, arguments: Namespace, logins: UserImportOptions, *, is_dry_run: bool
) -> tuple[ChangePlan, Conversion]:
    try:
        return await plan_import(_build_caller(client, arguments), arguments.export, logins, is_dry_run=is_dry_run)
    except InvalidDefinitions as error:
        raise UsageError(str(error)) from error


def _print_plan_warnings(plan: ChangePlan, wanted: Definitions) -> list[Change]:
    """Print the warnings of a plan, and return its changes."""
    for warning in plan.warnings:
        print(f"sybline: {escape_controls(warning)}", file=sys.stderr)
    _warn_about_passwords(wanted, plan.changes)
    return plan.changes


def _warn_about_passwords(wanted: Definitions, changes: Iterable[Change]) -> None:
    """Warn that `password_file` is ignored for existing users."""
    created = {each.request.username for each in changes if isinstance(each.request, CreateUserRequest)}
    kept = [name for name, user in wanted.users.items() if user.get("password") and name not in created]
    if kept:
        text = "a password_file applies only to a new user; to change the password, type `sybline users set-password`"
        print(f"sybline: not compared: the passwords of {', '.join(kept)}: {text}", file=sys.stderr)


def _format_changes(changes: list[Change]) -> str:
    return "\n".join(change.text for change in changes)


COMMANDS: Final = {"export": export, "diff": diff, "apply": apply, "import": import_rabbitmq_definitions}
PREVIEWS: Final = {"apply": preview_apply}
