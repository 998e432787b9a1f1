"""Plans the calls that make a cluster's users, with their roles, tags and permissions, match a file. No I/O."""

from collections.abc import Iterator

from sybline.definitions.model import (
    Change,
    Definition,
    Definitions,
    InvalidDefinitions,
    format_differences,
    format_names,
    list_identities,
)
from sybline.state_machine.accounts.roles import DENY, ROOT
from sybline.state_machine.permissions.actions import ADMINISTRATOR
from sybline.v1 import accounts_pb2 as pb


def warn_of_disabled_users(current: Definitions, wanted: Definitions) -> Iterator[str]:
    """Yield a warning for each user that stays disabled although the file does not say so."""
    for name, user in wanted.users.items():
        if _stays_disabled(current.users.get(name), user):
            yield f"user {name} stays disabled; enable it with `disabled: false` or `sybline users enable`"


def _stays_disabled(has: Definition | None, user: Definition) -> bool:
    """Return whether a user is disabled in the cluster, and its entry in the file says nothing about that.

    A user is disabled by the role DENY. Enabling it takes an explicit `disabled: false`, so that an old file cannot
    enable a user that was disabled after an incident.
    """
    return has is not None and DENY in has["roles"] and DENY not in user.get("roles", ()) and "disabled" not in user


def plan_user(name: str, has: Definition | None, user: Definition) -> Iterator[Change]:
    """Yield the changes from a user's current entry `has` (None if new) to `user`, in the default virtual host."""
    listed = user.get("roles", [])
    if DENY in listed and user.get("disabled") is False:
        raise InvalidDefinitions(f"user {name}: `disabled: false` contradicts the role {DENY}")
    is_disabled = DENY in listed or user.get("disabled") or _stays_disabled(has, user)
    # Roles are assigned one by one. With DENY first, a disabled user can do nothing in between.
    roles = [*dict.fromkeys([DENY, *listed] if is_disabled else listed)]
    if has is None:
        password, password_hash = user.get("password"), user.get("password_hash")
        has_none = not password and not password_hash
        if has_none and not user.get("identities"):
            raise InvalidDefinitions(f"user {name} is new and needs a password_file or a password_hash")
        new = pb.CreateUserRequest(username=name, password=password, password_hash=password_hash, roles=roles)
        new.without_password = has_none
        note = " without a password," if has_none else ""
        yield Change(
            f"create user {name}{note} with the roles {', '.join(roles) or 'none'}", "Accounts.CreateUser", new
        )
    yield from _plan_tags(name, has or {}, user)
    yield from _plan_permission_updates(name, has or {}, user)
    yield from _plan_identities(name, has or {}, user)
    if has is None:
        return
    for role in (role for role in roles if role not in has["roles"]):
        text = f"disable user {name}" if role == DENY else f"give user {name} the role {role}"
        yield Change(text, "Accounts.AssignRole", pb.AssignRoleRequest(username=name, role=role))
    for role in sorted((role for role in has["roles"] if role not in roles), key=lambda role: role == DENY):
        text = f"enable user {name}" if role == DENY else f"take the role {role} from user {name}"
        yield Change(text, "Accounts.UnassignRole", pb.UnassignRoleRequest(username=name, role=role))
    yield from _plan_permission_removals(name, has, user)


def _plan_tags(name: str, has: Definition, user: Definition) -> Iterator[Change]:
    """Plan a change of tags, unless the entry omits `tags`.

    An import also sets unchanged tags, because tags stored by release 0.4.0 have no effect until they are set again.
    """
    old = has.get("tags", [])
    new = [tag for tag in user.get("tags", ()) if tag not in user.get("inactive_tags", ())]  # Setting activates all.
    if "tags" in user and ({*old} not in ({*user["tags"]}, {*new}) or user.get("activates_tags")):
        request = pb.SetUserTagsRequest(username=name, tags=new)
        details = f"{format_names(old)} -> {format_names(new)}"
        yield Change(f"tags of user {name}", "Accounts.SetUserTags", request, details)


def _plan_identities(name: str, has: Definition, user: Definition) -> Iterator[Change]:
    """Plan a change of a user's external identities, such as JWT subjects.

    They are kept if the file omits `identities`. Removing one could widen access, because a JWT whose subject maps to
    no user gets the permissions in its own claims.
    """
    old, new = list_identities(has), list_identities(user)
    if "identities" in user and old != new:
        request = pb.SetIdentitiesRequest(username=name, identities=new)
        details = " -> ".join(format_names([each.subject for each in side]) for side in (old, new))
        yield Change(f"identities of user {name}", "Accounts.SetIdentities", request, details)


def role_of(change: Change) -> str:
    """Return the role that a change assigns or unassigns, or ""."""
    return getattr(change.request, "role", "")


def restricts_user(change: Change) -> bool:
    """Return whether a change to the caller's own user may revoke permissions that its other changes need."""
    if isinstance(change.request, pb.SetUserTagsRequest):
        return ADMINISTRATOR not in change.request.tags
    methods = "Accounts.UnassignRole", "Accounts.ClearPermissions", "Accounts.SetIdentities"
    return change.method in methods or role_of(change) == DENY


def self_revocation_sort_key(change: Change) -> int:
    """Sort key for changes to the caller's own user: revoking the role ROOT and assigning the role DENY come last."""
    return {ROOT: 1, DENY: 2}.get(role_of(change), 0)


def plan_vhost_access(current: Definitions, wanted: Definitions, *, delete: bool) -> tuple[list[Change], list[Change]]:
    """Return the changes that grant, and those that revoke, permissions in a non-default virtual host."""
    given: list[Change] = []
    taken: list[Change] = []
    for name in {**wanted.users, **(current.users if delete and "users" in wanted.sections else {})}:
        has, user = current.users.get(name, {}), wanted.users.get(name, {"topic_permissions": {}})
        old, new = (dict.fromkeys(each.get("roles", ())) for each in (has, user))
        given += _plan_permission_updates(name, has, user)
        for role in (role for role in new if role not in old):
            assign = pb.AssignRoleRequest(username=name, role=role)
            given.append(Change(f"give user {name} the role {role}", "Accounts.AssignRole", assign))
        for role in (role for role in old if role not in new):
            unassign = pb.UnassignRoleRequest(username=name, role=role)
            taken.append(Change(f"take the role {role} from user {name}", "Accounts.UnassignRole", unassign))
        taken += _plan_permission_removals(name, has, user)
    return given, taken


def _plan_permission_updates(name: str, has: Definition, user: Definition) -> Iterator[Change]:
    """Plan the permissions to set. Topic permissions restrict access, so they are set first and cleared last."""
    for exchange, topic in user.get("topic_permissions", {}).items():
        if details := _format_permission_diff(has.get("topic_permissions", {}).get(exchange, {}), topic):
            restrict = pb.SetTopicPermissionsRequest(username=name, permissions={"exchange": exchange, **topic})
            action = f"topic permissions of user {name} on {exchange}"
            yield Change(action, "Accounts.SetTopicPermissions", restrict, details)
    if "permissions" in user and (details := _format_permission_diff(has.get("permissions", {}), user["permissions"])):
        request = pb.SetPermissionsRequest(username=name, permissions=user["permissions"], keep_roles=True)
        yield Change(f"permissions of user {name}", "Accounts.SetPermissions", request, details)


def _plan_permission_removals(name: str, has: Definition, user: Definition) -> Iterator[Change]:
    """Plan the permissions to clear.

    Topic permissions are kept if the entry omits `topic_permissions`, because clearing them widens access.
    """
    if "permissions" in has and "permissions" not in user:
        request = pb.ClearPermissionsRequest(username=name, keep_roles=True)
        yield Change(f"clear the permissions of user {name}", "Accounts.ClearPermissions", request)
    topics = has.get("topic_permissions", {})
    for exchange in sorted(topics.keys() - user.get("topic_permissions", topics)):
        lift = pb.ClearTopicPermissionsRequest(username=name, exchange=exchange)
        yield Change(
            f"clear the topic permissions of user {name} on {exchange}", "Accounts.ClearTopicPermissions", lift
        )


def _format_permission_diff(old: Definition, new: Definition) -> str:
    return format_differences(*({key: f"'{value}'" for key, value in each.items()} for each in (old, new)))
