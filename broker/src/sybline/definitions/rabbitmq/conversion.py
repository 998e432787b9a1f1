"""Converts an export to definitions, and plans their changes like those of any definitions file."""

from sybline.client.listing import Calling
from sybline.definitions.model import Change, Definitions
from sybline.definitions.planning import fetch_definitions, plan_from
from sybline.definitions.rabbitmq.accounts import Logins, RabbitAccounts
from sybline.definitions.rabbitmq.export import RabbitExport
from sybline.definitions.rabbitmq.omissions import Omission
from sybline.definitions.rabbitmq.topology import RabbitTopology


def convert(export: RabbitExport, current: Definitions, logins: Logins) -> tuple[Definitions, list[Omission]]:
    """Return the definitions that add an export to a cluster, and what they leave out."""
    topology = RabbitTopology(export, current)
    accounts = RabbitAccounts(export, topology, current, logins)
    wanted = Definitions(topology.queues, accounts.roles, accounts.users, {}, topology.exchanges)
    return wanted, [*dict.fromkeys((*topology.omissions, *accounts.omissions, *export.omissions))]


async def plan_import(
    call: Calling, export: RabbitExport, logins: Logins, *, is_dry_run: bool
) -> tuple[list[Change], list[Omission]]:
    """Return the changes of an import, after all of them have succeeded on a copy of the cluster, and its omissions.

    Raises:
        InvalidDefinitions: the cluster would reject a change, or the caller may not make it.
    """
    current = await fetch_definitions(call)
    wanted, omissions = convert(export, current, logins)
    # The plan's warnings are about what the conversion has already ruled out or listed.
    return (await plan_from(call, current, wanted, delete=False, is_dry_run=is_dry_run)).changes, omissions
