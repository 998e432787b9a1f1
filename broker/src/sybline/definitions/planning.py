"""Reads the definitions of a cluster, and plans the changes after which they match a file."""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from typing import Any

from sybline.client.listing import Calling, list_all
from sybline.client.previews import describe_losses
from sybline.definitions.batches import plan_calls, plan_previews
from sybline.definitions.changes import ChangePlan, diff_definitions
from sybline.definitions.counts import check_counts
from sybline.definitions.dry_run import dry_run_changes
from sybline.definitions.groups import add_group_exceptions
from sybline.definitions.model import (
    CONSUMERS,
    SECTIONS,
    VHOST_SECTIONS,
    Definitions,
    InvalidDefinitions,
    VhostApiCall,
    build_access_entry,
    build_vhost_options,
    definitions_from_responses,
)
from sybline.v1 import accounts_pb2, admin_pb2, exchanges_pb2, queues_pb2, vhosts_pb2


async def fetch_definitions(call: VhostApiCall, *, password_hashes: bool = False) -> Definitions:
    """Return the definitions of the cluster, optionally with the password hashes of its users.

    For a virtual host that the caller may not read, only the users are included.
    """
    accounts = accounts_pb2
    queues = await _list_queues(call)
    roles = await list_all(call, "Accounts.ListRoles", accounts.ListRolesRequest(), accounts.ListRolesResponse())
    users = await _list_users(call, password_hashes=password_hashes)
    settings = await call("ListSettings", admin_pb2.ListSettingsRequest())
    defined = definitions_from_responses(queues, roles.roles, users, settings)
    await add_group_exceptions(call, defined, queues)
    defined = await _add_exchanges(call, defined)
    me = await call("Accounts.WhoAmI", accounts.WhoAmIRequest())
    with_users = {name for user in users.users for name in user.vhosts}
    empty_roles = {role.name for role in roles.roles if not role.rights}
    with _suppress_permission_denied():
        defined = await _add_policies(call, defined)
    vhosts = {}
    for vhost in (await call("Vhosts.ListVhosts", vhosts_pb2.ListVhostsRequest())).vhosts:
        found = Definitions({}, {}, {}, {})
        if not vhost.is_default:
            inside = partial(call, vhost=vhost.name)
            with _suppress_permission_denied():
                found = replace(await fetch_vhost_contents(inside, settings), sections=frozenset(VHOST_SECTIONS))
            for user in (await _list_users(inside)).users if vhost.name in with_users else ():
                if any((access := build_access_entry(user, empty_roles)).values()):
                    found.users[user.name] = access
        vhosts[vhost.name] = replace(found, options=build_vhost_options(vhost))
    return replace(defined, vhosts=vhosts, default_vhost=me.vhost)


async def fetch_vhost_contents(call: Calling, settings: admin_pb2.ListSettingsResponse) -> Definitions:
    """Return the queues, exchanges and policies of the virtual host in which `call` calls."""
    queues = await _list_queues(call)
    found = definitions_from_responses(queues, (), accounts_pb2.ListUsersResponse(), settings)
    await add_group_exceptions(call, found, queues)
    return await _add_policies(call, await _add_exchanges(call, found))


@contextmanager
def _suppress_permission_denied() -> Iterator[None]:
    """Suppress permission-denied errors."""
    try:
        yield
    except Exception as error:  # Each way of calling has its own error type.
        if getattr(error, "reason", "") != "FORBIDDEN":
            raise


async def _list_queues(call: Calling) -> list[queues_pb2.Queue]:
    pb = queues_pb2
    return [*(await list_all(call, "Queues.ListQueues", pb.ListQueuesRequest(), pb.ListQueuesResponse())).queues]


async def _list_users(call: Calling, *, password_hashes: bool = False) -> accounts_pb2.ListUsersResponse:
    request = accounts_pb2.ListUsersRequest(password_hashes=password_hashes)
    return await list_all(call, "Accounts.ListUsers", request, accounts_pb2.ListUsersResponse())


async def _add_exchanges(call: Calling, defined: Definitions) -> Definitions:
    pb = exchanges_pb2
    exchanges = await list_all(call, "Exchanges.ListExchanges", pb.ListExchangesRequest(), pb.ListExchangesResponse())
    bindings = await list_all(call, "Exchanges.ListBindings", pb.ListBindingsRequest(), pb.ListBindingsResponse())
    return defined.with_exchanges(exchanges.exchanges, bindings.bindings)


async def _add_policies(call: Calling, defined: Definitions) -> Definitions:
    """Add a virtual host's policies and, if the caller may list them, the controllers' ownership claims."""
    pb = vhosts_pb2
    defined = defined.with_policies((await call("Vhosts.ListPolicies", pb.ListPoliciesRequest())).policies)
    with _suppress_permission_denied():
        claims = await list_all(call, "Vhosts.ListClaims", pb.ListClaimsRequest(), pb.ListClaimsResponse())
        defined = defined.with_claims(claims.claims)
    return defined


async def export_definitions(call: VhostApiCall, *, password_hashes: bool) -> tuple[dict[str, Any], list[str]]:
    """Return the content of a file that describes the cluster, and a warning for each thing that it cannot express.

    Raises:
        InvalidDefinitions: the caller may not read a virtual host, so the file would be incomplete.
    """
    current = await fetch_definitions(call, password_hashes=password_hashes)
    _check_vhosts_readable(current, current.vhosts)
    return current.as_content(), [*_warn_of_export_omissions(current)]


def _warn_of_export_omissions(current: Definitions) -> Iterator[str]:
    levels = (current, *current.vhosts.values())
    temporary = {
        "exclusive and auto-delete queues": sum(
            manager == CONSUMERS and name not in each.queues
            for each in levels
            for (_, name), manager in each.managers.items()
        ),
        "auto-delete exchanges": sum(len(each.find_temporary_exchanges()) for each in levels),
    }
    for what, count in temporary.items():
        if count:
            yield f"the export leaves out {what} ({count}) with their bindings; their programs declare them"


def _check_vhosts_readable(current: Definitions, vhosts: Iterable[str]) -> None:
    for name in vhosts:
        if name != current.default_vhost and name in current.vhosts and not current.vhosts[name].sections:
            raise InvalidDefinitions(
                f"vhost {name}: you have no role in this virtual host; use a user that has one, or the role ROOT"
            )


def check_not_empty(where: str, wanted: Definitions) -> None:
    """Reject definitions without any section, such as the file that a failed export leaves.

    Raises:
        InvalidDefinitions: there is no section.
    """
    if not wanted.sections:
        raise InvalidDefinitions(f"{where}: is empty; it needs at least one of the sections {', '.join(SECTIONS)}")


async def plan_changes(
    call: VhostApiCall, wanted: Definitions, *, delete: bool, is_dry_run: bool = False
) -> ChangePlan:
    """Return the changes to make, after all of them have succeeded on a copy of the cluster.

    Args:
        call: Calls the cluster.
        wanted: The file.
        delete: Also delete the objects that the file does not name, in the sections that it has.
        is_dry_run: The caller will not make the changes, so its permissions do not matter.

    Raises:
        InvalidDefinitions: the cluster would reject a change, or the caller may not make it.
    """
    current = await fetch_definitions(call)
    return await plan_changes_from(call, current, wanted, delete=delete, is_dry_run=is_dry_run)


async def plan_changes_from(
    call: VhostApiCall, current: Definitions, wanted: Definitions, *, delete: bool, is_dry_run: bool
) -> ChangePlan:
    """Like `plan_changes`, for a caller that has fetched the cluster's definitions."""
    check_counts(wanted)
    me = await call("Accounts.WhoAmI", accounts_pb2.WhoAmIRequest())
    _check_vhosts_readable(current, wanted.vhosts)
    plan = diff_definitions(current, wanted, delete=delete, caller=me.username)
    is_in_copy = me.username in current.users  # Only the cluster can check the permissions of an unbound token.
    caller = me.username if is_in_copy and not is_dry_run else None
    await dry_run_changes(current, plan.changes, caller=caller)
    try:
        calls = await plan_calls(current, plan.changes)
    except InvalidDefinitions as error:
        raise InvalidDefinitions(f"{error}; nothing was changed") from error
    if not all(each.parts for each in calls):  # Temporary objects need permissions too, and count toward the limits.
        await dry_run_changes(current, calls, caller=caller)
    return replace(plan, calls=calls, previews=[*plan_previews(current, plan.changes)])


async def describe_effects_on_queues(
    call: VhostApiCall, plan: ChangePlan, failure: type[Exception], *, with_matches: bool
) -> list[str]:
    """Return lines that say how many messages a plan would delete, and optionally which queues its policies match.

    `failure` is the exception type that `call` raises. Such an error becomes a line too, so that a read-only user can
    still diff a file.
    """
    lines: list[str] = []
    for each in plan.previews:
        try:
            preview = await call(each.method, each.request, vhost=each.vhost)
            found = [*(policy.text for policy in preview.policies if with_matches), *describe_losses(preview)]
        except failure as error:
            found = [f"the messages that the changes delete could not be counted: {error}"]
        lines += (f"vhost {each.vhost}: {line}" if each.vhost else line for line in found)
    return lines
