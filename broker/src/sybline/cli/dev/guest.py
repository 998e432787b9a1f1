"""The user `guest` of `sybline dev --guest`, with which RabbitMQ's tutorials log in.

Everybody knows its password, so it must never be reachable from another machine. The data directory has a marker file
for as long as the cluster may have this user. A run without `--guest` deletes the user, and then the marker.
"""

import asyncio
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from sybline.cli.dev.processes import MemberPlan
from sybline.client.connections.access import Access, Certificates
from sybline.client.connections.connection import Connection
from sybline.client.errors import BrokerError
from sybline.state_machine.accounts.roles import ROOT
from sybline.v1 import accounts_pb2 as pb

GUEST: Final = "guest"  # The user name and the password.
_TIMEOUT_S: Final = 30.0


class GuestError(Exception):
    """The user could not be added or deleted; the text says why."""


def marker_path(directory: Path) -> Path:
    """Return the path of the marker file, which records that the cluster may have the guest user."""
    return directory / "has-guest"


async def reconcile_guest(plans: Sequence[MemberPlan], login: tuple[str, str], marker: Path, *, wanted: bool) -> None:
    """Create the user guest if `wanted`; otherwise delete it if an earlier run created it.

    Raises:
        GuestError: the cluster rejected a call, or somebody else has created a user of this name.
    """
    is_marked = await asyncio.to_thread(marker.exists)
    if not (wanted or is_marked):
        return
    tls = None if plans[0].ca_path is None else Certificates(plans[0].ca_path.read_bytes())
    access = Access(tuple(plan.grpc_address for plan in plans), *login, tls=tls)
    connection = Connection(access, timeout_s=_TIMEOUT_S, call_s=_TIMEOUT_S)
    try:
        listed = await connection.call("Accounts.ListUsers", pb.ListUsersRequest(prefix=GUEST, page_size=1))
        exists = any(user.name == GUEST for user in listed.users)
        if not wanted:
            if exists:
                await connection.call("Accounts.DeleteUser", pb.DeleteUserRequest(username=GUEST))
            await asyncio.to_thread(marker.unlink)
        elif exists and not is_marked:
            raise GuestError(f"user {GUEST} already exists and was not created by --guest; delete it, or omit --guest")
        else:
            await asyncio.to_thread(marker.touch)
            if not exists:
                await connection.call("Accounts.CreateUser", pb.CreateUserRequest(username=GUEST, password=GUEST))
            await connection.call("Accounts.AssignRole", pb.AssignRoleRequest(username=GUEST, role=ROOT))
    except BrokerError as error:
        raise GuestError(f"cannot {'add' if wanted else 'delete'} the user {GUEST} as {login[0]}: {error}") from error
    finally:
        await connection.close()
