"""The rules and steps of changing users. `sybline users` and the console both call them."""

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from copy import deepcopy
from dataclasses import dataclass
from difflib import get_close_matches
from itertools import count
from typing import Any, Final

import grpc

from sybline.client.errors import read_reason
from sybline.client.listing import Calling, list_all
from sybline.conventions.role_names import is_personal_role, per_user_role_name
from sybline.conventions.user_grants import expand_grants
from sybline.state_machine.permissions.actions import IMPERSONATOR, MANAGEMENT_TAGS, Action
from sybline.v1 import accounts_pb2 as pb
from sybline.v1 import admin_pb2, mq_pb2, vhosts_pb2

_TAGS: Final = sorted({*MANAGEMENT_TAGS, IMPERSONATOR})
_TYPO_SIMILARITY: Final = 0.8
_GRANT_ATTEMPTS_MAX: Final = 100  # An attempt fails only if another change of the role has succeeded.


@dataclass(frozen=True, slots=True)
class UserChanges:
    """Changes users in one virtual host. From state version 12 on, each change is one entry of the log."""

    call: Calling
    vhost: str  # That of `call`. It may be empty for the default one.
    failure: type[Exception]  # What `call` raises.
    refusal: Callable[[str], Exception]  # Makes the error for a change that breaks a rule here.

    async def create(self, request: pb.CreateUserRequest, grants: Mapping[str, Any]) -> list[str]:
        """Create a user with a personal role for its grants, if it has any. Return all its roles."""
        if not expand_grants(grants):
            await self.call("Accounts.CreateUser", request)
            return list(request.roles)
        if await self._find_user(request.username) is not None:
            raise self.refusal(f"user {request.username} exists; `sybline users allow` adds permissions")
        role = _with_grants(await self._choose_role(pb.User(name=request.username)), grants)
        request.roles.append(role.name)
        await self._assign_new_role("Accounts.CreateUser", request, role)
        return list(request.roles)

    async def allow(self, name: str, grants: Mapping[str, Any]) -> str:
        """Add grants to a user's personal role, and return the name of that role."""
        for _ in range(_GRANT_ATTEMPTS_MAX):
            try:
                return await self._allow_once(name, grants)
            except self.failure as error:
                if _reason_of(error) not in ("ROLE_CHANGED", "ROLE_EXISTS"):
                    raise
        raise self.refusal(f"other calls keep changing the role of user {name}; try again")

    async def _allow_once(self, name: str, grants: Mapping[str, Any]) -> str:
        user = await self._find_user(name) or pb.User(name=name)  # Members report a missing one.
        previous = await self._choose_role(user)
        role = _with_grants(previous, grants)
        if previous.users:
            extension = pb.PutRoleRequest(name=role.name, rights=role.rights, previous=previous)
            await self.call("Accounts.PutRole", extension)
        else:
            request = pb.AssignRoleRequest(username=name, role=role.name)
            await self._assign_new_role("Accounts.AssignRole", request, role)
        return role.name

    async def delete(self, name: str) -> str:
        """Delete a user, and its personal roles unless others have them. Return a remark if these may remain."""
        await self.call("Accounts.DeleteUser", pb.DeleteUserRequest(username=name, with_personal_roles=True))
        own = per_user_role_name(name)
        try:  # Members leave these roles until an upgrade has ended.
            for role in await self._list_roles(own):
                if not role.users and is_personal_role(role.name, name):
                    await self.call("Accounts.DeleteRole", pb.DeleteRoleRequest(name=role.name))
        except self.failure:
            return f", but its roles may remain: look for {own} in the list of roles"
        return ""

    async def set_password(self, name: str, password: str, *, old_password: str = "") -> Any:
        """Set another user's password, or with the old one the caller's own. Return the member's response."""
        if not old_password:
            return await self.call("SetPassword", admin_pb2.SetPasswordRequest(username=name, password=password))
        change = mq_pb2.ChangeCredentials(username=name, oldPassword=old_password, newPassword=password)
        return await self.call("ChangePassword", change)

    async def set_tags(self, name: str, tags: Sequence[str]) -> str:
        """Replace a user's tags, unless a new one looks mistyped. Return a remark on those that are only stored."""
        unknown = [each for each in tags if each not in _TAGS]
        for tag in unknown:
            meant = get_close_matches(tag.lower(), _TAGS, 1, _TYPO_SIMILARITY)
            if meant and tag not in (await self._find_user(name) or pb.User()).tags:
                raise self.refusal(f"there is no tag {tag}; did you mean {meant[0]}? Nothing was changed")
        await self.call("Accounts.SetUserTags", pb.SetUserTagsRequest(username=name, tags=tags))
        return f"; without any effect: {', '.join(unknown)}" if unknown else ""

    async def _find_user(self, name: str) -> pb.User | None:
        listed: pb.ListUsersResponse = await self.call("Accounts.ListUsers", pb.ListUsersRequest(prefix=name))
        return next((user for user in listed.users if user.name == name), None)

    async def _list_roles(self, prefix: str) -> Sequence[pb.Role]:
        request = pb.ListRolesRequest(prefix=prefix)
        return (await list_all(self.call, "Accounts.ListRoles", request, pb.ListRolesResponse())).roles

    async def _choose_role(self, user: pb.User) -> pb.Role:
        """Return a user's personal role in this virtual host, or an empty one with a free name.

        Roles are global, and a name proves nothing: the operator and the console of 0.11.0 have used `user.NAME` in any
        virtual host. So a role is extended only if this user has it here, and nobody has it elsewhere. Any other
        stays as it is, and the new role gets a further slash.
        """
        vhosts = (await self.call("Vhosts.ListVhosts", vhosts_pb2.ListVhostsRequest())).vhosts if self.vhost else ()
        is_default = any(each.is_default and each.name == self.vhost for each in vhosts)
        usual = per_user_role_name(user.name, "" if is_default else self.vhost)
        taken = {role.name: role for role in await self._list_roles(usual)}
        own = (
            x for x in taken.values() if x.name in user.roles and x.users == 1 and not x.name[len(usual) :].strip("/")
        )
        free = (pb.Role(name=name) for slashes in count() if (name := usual + "/" * slashes) not in taken)
        return next(own, None) or next(free)

    async def _assign_new_role(self, method: str, request: Any, role: pb.Role) -> None:
        """Make the call that creates and assigns a role.

        Until an upgrade has ended, members miss that role. It is then stored first, and deleted if the call fails.
        """
        request.new_role.MergeFrom(pb.NewRole(name=role.name, rights=role.rights))
        try:
            await self.call(method, request)
        except self.failure as error:
            if _reason_of(error) != "ROLE_NOT_FOUND":
                raise
            if {*getattr(request, "roles", ())} - {role.name, *(each.name for each in await self._list_roles(""))}:
                raise  # Another role is mistyped.
        else:
            return
        await self.call("Accounts.PutRole", pb.PutRoleRequest(name=role.name, rights=role.rights, create_only=True))
        try:
            await self.call(method, request)
        except self.failure:
            with suppress(self.failure):  # Members reject this if the role was assigned after all.
                await self.call("Accounts.DeleteRole", pb.DeleteRoleRequest(name=role.name))
            raise


def _with_grants(role: pb.Role, grants: Mapping[str, Any]) -> pb.Role:
    rights = {right.action: deepcopy(right) for right in role.rights}
    for action, entities in expand_grants(grants).items():
        right = rights.setdefault(action, pb.Right(action=action))
        right.allow.extend(entity for entity in entities if entity not in right.allow)
    rights.setdefault(Action.CHANGE_PASSWORD, pb.Right(action=Action.CHANGE_PASSWORD, allow=["*"]))
    return pb.Role(name=role.name, rights=rights.values())


def _reason_of(error: Exception) -> str:
    return read_reason(error) if isinstance(error, grpc.aio.AioRpcError) else getattr(error, "reason", "")
