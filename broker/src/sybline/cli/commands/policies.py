"""`sybline policies …`: manages policies, which set options on the queues and exchanges whose names match a pattern."""

import json
from argparse import Namespace
from typing import Final

from sybline.cli.arguments import choice_kwargs, parse_int32, print_diagnostics, require_utf8
from sybline.cli.command_groups import CommandGroup, argument
from sybline.cli.commands.previews import add_preview_flags, confirm_change, dry_run
from sybline.cli.commands.removals import delete_if_exists, describe_current_vhost
from sybline.cli.member_client import CommandFailed, MemberClient
from sybline.cli.output import CommandResult, format_table
from sybline.client.listing import list_all
from sybline.conventions.policy_targets import APPLY_TO
from sybline.queue_options.advice import ack_preconditions, unit_warnings
from sybline.util.text import escape_controls
from sybline.v1 import vhosts_pb2 as pb
from sybline.v1.queues_pb2 import ListQueuesRequest, ListQueuesResponse

POLICIES: Final = CommandGroup("""\
examples:
  sybline policies set short '^orders\\.' '{"max-length": 1000, "message-ttl": 60000}' --apply-to queues
  sybline policies set cap '.*' '{"max-length": 100000}' --operator
  sybline queues show orders.eu                  says which options come from a policy

Of the policies that match a name, only the one with the highest priority applies. More: docs/policies.md
""")
_NAME: Final = argument("name", metavar="POLICY")
_OPERATOR: Final = argument(
    "--operator", action="store_true", help="an operator policy, which caps the limits of queues and of other policies"
)


def _policy_kind_label(*, is_operator: bool) -> str:
    return "operator policy" if is_operator else "policy"


@POLICIES.command("list", "list the policies and operator policies")
async def _list(client: MemberClient, _: Namespace) -> CommandResult:
    listed = await client.call_with_retries("Vhosts.ListPolicies", pb.ListPoliciesRequest())
    rows = [
        (
            f"{each.name}{' (operator)' * each.operator}",
            each.pattern,
            each.apply_to,
            str(each.priority),
            each.definition,
        )
        for each in listed.policies
    ]
    table = format_table([("POLICY", "PATTERN", "APPLY TO", "PRIORITY", "DEFINITION"), *rows])
    return CommandResult(listed, "\n".join(table) if rows else "no policies")


_DEFINITION: Final = (
    _NAME,
    argument("pattern", type=require_utf8, metavar="PATTERN", help="regular expression that is searched in names"),
    argument("definition", metavar="DEFINITION", help="JSON object with RabbitMQ's keys"),
    argument("--apply-to", **choice_kwargs(tuple(APPLY_TO)), help="default: all, or queues for an operator policy"),
    argument("--priority", type=parse_int32, default=0, metavar="N", help="default: %(default)s"),
    _OPERATOR,
    add_preview_flags,
)


def _read_policy(arguments: Namespace) -> pb.Policy:
    return pb.Policy(
        name=arguments.name,
        pattern=arguments.pattern,
        apply_to=arguments.apply_to or ("queues" if arguments.operator else "all"),
        priority=arguments.priority,
        definition=arguments.definition,
        operator=arguments.operator,
    )


def _comparable_policy_fields(policy: pb.Policy) -> tuple[object, ...]:
    try:
        return policy.pattern, policy.apply_to, policy.priority, json.loads(policy.definition)
    except (ValueError, RecursionError) as error:
        raise CommandFailed(f"the definition is not valid JSON: {error}") from error


@POLICIES.command("create", "create a policy; succeeds if it exists with the same settings", *_DEFINITION)
async def _create(client: MemberClient, arguments: Namespace) -> CommandResult:
    wanted = _read_policy(arguments)
    for each in (await client.call_with_retries("Vhosts.ListPolicies", pb.ListPoliciesRequest())).policies:
        if (each.name, each.operator) == (wanted.name, wanted.operator) and _comparable_policy_fields(
            each
        ) != _comparable_policy_fields(wanted):
            named = f"{_policy_kind_label(is_operator=each.operator)} {each.name}"
            raise CommandFailed(f"{named} already exists with different settings; `sybline policies set` replaces it")
    return await _set(client, arguments)


@POLICIES.command("set", "create or replace a policy; running queues follow it at once", *_DEFINITION)
async def _set(client: MemberClient, arguments: Namespace) -> CommandResult:
    policy = _read_policy(arguments)
    request = pb.PutPolicyRequest(policy=policy)
    if arguments.dry_run:
        return await dry_run(client, put_policy=request)
    await confirm_change(client, arguments, put_policy=request)
    await client.call_with_retries("Vhosts.PutPolicy", request)
    definition = json.loads(policy.definition)
    print_diagnostics(ack_preconditions(key for key, value in definition.items() if value), kind="note: ")
    print_diagnostics(unit_warnings(definition), kind="warning: ")
    if definition.get("paused"):
        await _print_flow_control_warnings(client, policy)
    return CommandResult(policy, f"{_policy_kind_label(is_operator=policy.operator)} {policy.name} is set")


async def _print_flow_control_warnings(client: MemberClient, policy: pb.Policy) -> None:
    listed = await list_all(client.call, "Queues.ListQueues", ListQueuesRequest(), ListQueuesResponse())
    for queue in listed.queues:
        if (queue.operator_policy if policy.operator else queue.policy) == policy.name:
            print_diagnostics(
                [escape_controls(f"queue {queue.name}: {each}") for each in queue.flow.warnings], kind="warning: "
            )


@POLICIES.command(
    "delete", "delete a policy; its queues return to their own options", _NAME, _OPERATOR, add_preview_flags
)
async def _delete(client: MemberClient, arguments: Namespace) -> CommandResult:
    request = pb.DeletePolicyRequest(name=arguments.name, operator=arguments.operator)
    if arguments.dry_run:
        return await dry_run(client, delete_policy=request)
    await confirm_change(client, arguments, delete_policy=request)
    named = f"{_policy_kind_label(is_operator=request.operator)} {request.name}"
    missing = f"{named} does not exist in {describe_current_vhost(client)}"
    return await delete_if_exists(client, "Vhosts.DeletePolicy", request, done=f"{named} is deleted", missing=missing)
