"""Disables users restored from a backup until their SyblineUser is applied, so that revoked logins stay revoked.

A restore normally disables them itself (M-6), but a quorum recovery does not. A restored user is recognised by the old
cluster's UID in its ownership record in the broker. That UID stays until the SyblineUser is applied, so the operator
finds the user again after a crash.
"""

import json
from typing import Final

from sybline.conventions.role_names import per_user_role_name
from sybline.v1 import accounts_pb2 as pb
from sybline_operator.topology.brokers import Rejected
from sybline_operator.topology.observed import HELD_IN, Topology, read_owner_data
from sybline_operator.topology.user_privileges import strip_privileges

DISABLED: Final = "DENY"  # The role of a disabled user.
_DISABLED_HERE: Final = "disabled"  # In an owner's data: the operator has disabled the user, not an administrator.
_DISABLED_IN: Final = "vhost"  # In an owner's data: where it did so, unless that is the default virtual host.


def disable_restored_user(topology: Topology, user: pb.User) -> bool:
    """Disable a restored user. Return False if that was done before, so that a manual enable is not undone."""
    name, data, cluster_uid = user.name, read_owner_data(user.owner), topology.cluster["status"]["clusterUid"]
    if data.get(HELD_IN) == cluster_uid:
        return False
    strip_privileges(topology, user)
    # ApplyUser assigns the user's own role, so the call must be made in the virtual host that has it already.
    vhost = next(
        (each for each in user.vhosts if each in topology.vhosts and per_user_role_name(name) not in user.roles), ""
    )
    roles = list((topology.find_user(name, vhost) or user).roles)
    data |= {HELD_IN: cluster_uid, _DISABLED_HERE: DISABLED not in roles or data.get(_DISABLED_HERE, False)}
    data |= {_DISABLED_IN: vhost} if vhost else {}
    request = pb.ApplyUserRequest(
        username=name,
        owner=pb.Owner(name=user.owner.name, data=json.dumps(data, ensure_ascii=False)),
        expected_owner=user.owner.name,
        rights=topology.roles.get(per_user_role_name(name), pb.Role()).rights
        if per_user_role_name(name) in roles
        else (),
        roles=[*(role for role in roles if role != per_user_role_name(name)), DISABLED],
    )
    topology.broker.call("Accounts.ApplyUser", request, vhost=vhost)
    user.owner.CopyFrom(request.owner)
    if not vhost:
        user.roles.append(DISABLED)
    return True


def enable_restored_user(topology: Topology, user: pb.User, password_version: str) -> None:
    """Re-enable a restored user after its password was updated, and end its sessions if the password changed."""
    if user.password_version != password_version:
        topology.broker.call("Accounts.EndSessions", pb.EndSessionsRequest(username=user.name))
    data = read_owner_data(user.owner)
    if data.get(_DISABLED_HERE):
        request = pb.UnassignRoleRequest(username=user.name, role=DISABLED)
        try:
            topology.broker.call("Accounts.UnassignRole", request, vhost=data.get(_DISABLED_IN, ""))
        except Rejected as error:
            # The broker has enabled it with the password, or the role is gone with its virtual host.
            if error.broker_reason not in ("ROLE_NOT_ASSIGNED", "VHOST_NOT_FOUND"):
                raise
