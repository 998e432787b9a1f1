"""Reads the definitions of a cluster, and plans the changes after which they match a file."""

from sybline.client.listing import Calling, list_all
from sybline.definitions.changes import ChangePlan, compare
from sybline.definitions.dry_run import dry_run_changes
from sybline.definitions.model import SECTIONS, Definitions, InvalidDefinitions, define
from sybline.state_machine.commands import DeclareExchange
from sybline.v1 import accounts_pb2, admin_pb2, exchanges_pb2, queues_pb2


async def fetch_definitions(call: Calling, *, password_hashes: bool = False) -> Definitions:
    """Return the definitions of the cluster, optionally with the password hashes of its users."""
    accounts = accounts_pb2
    queues = await list_all(call, "Queues.ListQueues", queues_pb2.ListQueuesRequest(), queues_pb2.ListQueuesResponse())
    roles = await list_all(call, "Accounts.ListRoles", accounts.ListRolesRequest(), accounts.ListRolesResponse())
    request = accounts.ListUsersRequest(password_hashes=password_hashes)
    users = await list_all(call, "Accounts.ListUsers", request, accounts.ListUsersResponse())
    defined = define(queues.queues, roles.roles, users, await call("ListSettings", admin_pb2.ListSettingsRequest()))
    if defined.state_version < DeclareExchange.since:  # It has none, and the member may not know the calls.
        return defined
    pb = exchanges_pb2
    exchanges = await list_all(call, "Exchanges.ListExchanges", pb.ListExchangesRequest(), pb.ListExchangesResponse())
    bindings = await list_all(call, "Exchanges.ListBindings", pb.ListBindingsRequest(), pb.ListBindingsResponse())
    return defined.with_exchanges(exchanges.exchanges, bindings.bindings)


def check_not_empty(where: str, wanted: Definitions) -> None:
    """Reject definitions without any section, such as the file that a failed export leaves.

    Raises:
        InvalidDefinitions: they have none.
    """
    if not wanted.sections:
        raise InvalidDefinitions(f"{where}: is empty; it needs at least one of the sections {', '.join(SECTIONS)}")


async def plan_changes(call: Calling, wanted: Definitions, *, delete: bool, is_dry_run: bool = False) -> ChangePlan:
    """Return the changes to make, after all of them have succeeded on a copy of the cluster.

    Args:
        call: Calls the cluster.
        wanted: The file.
        delete: Also delete the objects that the file does not name, in the sections that it has.
        is_dry_run: The caller will not make the changes, so its permissions do not matter.

    Raises:
        InvalidDefinitions: the cluster would reject a change, or the caller may not make it.
    """
    return await plan_from(call, await fetch_definitions(call), wanted, delete=delete, is_dry_run=is_dry_run)


async def plan_from(
    call: Calling, current: Definitions, wanted: Definitions, *, delete: bool, is_dry_run: bool
) -> ChangePlan:
    """Like `plan_changes`, for a caller that has fetched the cluster's definitions."""
    me = await call("Accounts.WhoAmI", accounts_pb2.WhoAmIRequest())
    plan = compare(current, wanted, delete=delete, caller=me.username)
    await dry_run_changes(current, plan.changes, caller=None if is_dry_run else me.username)
    return plan
