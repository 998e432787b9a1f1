"""Applies a SyblineUser's tags, and removes the role ROOT and RabbitMQ-style regex permissions."""

from collections.abc import Iterable, Iterator
from typing import Final

from sybline.v1 import accounts_pb2 as pb
from sybline_operator.resource.topology import TenantScope
from sybline_operator.topology.observed import Outcome, Topology
from sybline_operator.topology.resources import NotReady, Reason, Resource

ROOT: Final = "ROOT"
_ADMINISTRATOR: Final = "administrator"
_BEYOND_VHOST: Final = frozenset({"monitoring", "impersonator"})
_WITHIN_VHOST: Final = ("management", "policymaker")


def _is_tag_allowed(tag: str, scope: TenantScope) -> bool:
    return tag != _ADMINISTRATOR and (scope.is_own or (tag in _WITHIN_VHOST and scope.allows("")))


def check_tags(resource: Resource, scope: TenantScope) -> Iterator[str]:
    """Yield an error for each user tag that the namespace is not allowed to grant."""
    for tag in resource.spec.get("tags", ()):
        if not _is_tag_allowed(tag, scope):
            yield f"spec.tags: a tenant may give only {' and '.join(_WITHIN_VHOST)}, with an empty prefix, not {tag!r}"


def check_user_may_be_adopted(
    topology: Topology, user: pb.User, scope: TenantScope, vhost: str, *, has_roles_elsewhere: bool
) -> None:
    """Raise NotReady unless a resource in this virtual host may take over an existing user."""
    if ROOT in user.roles or _ADMINISTRATOR in user.tags:
        raise NotReady(Reason.CONFLICT, f"user {user.name} is an administrator, so no resource may manage it")
    if not scope.is_own and (
        has_roles_elsewhere or _BEYOND_VHOST & {*user.tags} or _vhosts_with_regex_permissions(topology, user) - {vhost}
    ):
        text = f"user {user.name} has access to other virtual hosts, so a tenant cannot adopt it; choose another name"
        raise NotReady(Reason.CONFLICT, text)


def _vhosts_with_regex_permissions(topology: Topology, user: pb.User) -> set[str]:
    """Return the virtual hosts in which a user has RabbitMQ-style regex permissions."""
    found = {each: topology.read_user(user.name, each) for each in user.vhosts if each in topology.vhosts} | {"": user}
    return {vhost for vhost, there in found.items() if there is not None and there.HasField("permissions")}


def _clear_regex_permissions(topology: Topology, user: pb.User) -> list[str]:
    """Remove a user's RabbitMQ-style regex permissions, and return a message for each affected virtual host.

    Topic permissions are kept, because they grant no access by themselves.
    """
    vhosts = [topology.vhosts[each] for each in sorted(_vhosts_with_regex_permissions(topology, user))]
    for vhost in vhosts:
        vhost.call("Accounts.ClearPermissions", pb.ClearPermissionsRequest(username=user.name, keep_roles=True))
    user.ClearField("permissions")
    return [f"user {user.name} had RabbitMQ permissions in vhost {each.about.name}" for each in vhosts]


def strip_privileges(topology: Topology, user: pb.User, kept_tags: Iterable[str] = ()) -> list[str]:
    """Remove ROOT, regex permissions and all tags but `kept_tags` from a user, and describe what was removed."""
    if user.name == topology.broker.access.user:  # The operator would lock itself out.
        return []
    taken = []
    if ROOT in user.roles:
        topology.broker.call("Accounts.UnassignRole", pb.UnassignRoleRequest(username=user.name, role=ROOT))
        user.roles.remove(ROOT)
        taken.append(f"user {user.name} had the role {ROOT}")
    if lost := {*user.tags}.difference(kept_tags):  # Setting an inactive tag again would activate it.
        taken.append(_set_tags(topology, user, {*user.tags}.difference(lost, user.inactive_tags)))
    return taken + _clear_regex_permissions(topology, user)


def revoke_extra_privileges(topology: Topology, resource: Resource, scope: TenantScope) -> list[str]:
    """Revoke a managed user's undeclared privileges, even if its spec is invalid, and describe each one."""
    user = topology.users.get(resource.target)
    if user is None or not resource.manages(user.owner.name):
        return []
    declared = (*resource.status.get("tags", user.tags), *resource.spec.get("tags", ()))
    return strip_privileges(topology, user, [tag for tag in declared if _is_tag_allowed(tag, scope)])


def apply_privileges(topology: Topology, resource: Resource, user: pb.User, outcome: Outcome) -> list[str]:
    """Set a user's tags from its spec, remove extra privileges, and describe the differences found."""
    if user.tags and resource.was_applied and "tags" not in {*resource.status, *resource.spec}:
        return []  # Before spec.tags existed, a monitor could get its tag only by hand. It stays until the next edit.
    wanted = resource.spec.get("tags", [])
    changes = (
        [] if resource.manages(user.owner.name) else _clear_regex_permissions(topology, user)
    )  # See `revoke_extra_privileges`.
    if user.inactive_tags or {*user.tags} != {*wanted}:
        changes.append(_set_tags(topology, user, {*wanted}))
    outcome.status["tags"] = wanted
    return changes


def _set_tags(topology: Topology, user: pb.User, tags: set[str]) -> str:
    text = f"user {user.name} had the tags [{', '.join(user.tags)}]"
    topology.broker.call("Accounts.SetUserTags", pb.SetUserTagsRequest(username=user.name, tags=sorted(tags)))
    user.tags[:] = sorted(tags)
    del user.inactive_tags[:]
    return text
