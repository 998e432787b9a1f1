"""A grant changes what one user may do in one virtual host, whoever has named the existing roles."""

import asyncio

import pytest

from sybline.cli.commands import roles
from sybline.console.user_changes import UserChanges
from sybline.state_machine import commands as c
from sybline.state_machine import versions
from sybline.state_machine.permissions.questions import AccessQuery
from tests.support.api_server import serving_api

READ_ALL = (c.Permission("GetMessages", ("*",), ()),)
AT_BOTH_VERSIONS = pytest.mark.parametrize("api", [versions.FLOOR, versions.KNOWN], indirect=True)


@pytest.fixture
async def api(request):
    async with serving_api(version=getattr(request, "param", versions.KNOWN)) as started:
        yield started


@pytest.mark.parametrize("holders", [(), ("eve/shop",), ("eve/shop", "eve/"), ("bob/",), ("bob/", "eve/")])
async def test_allow_neither_assigns_nor_changes_a_role_that_is_not_only_the_users_own(api, typed, holders):
    machine = api.log.machine
    await typed("vhosts create shop")
    api.log.apply(c.CreateRole(api.admin, "user.eve", "{}", READ_ALL))
    for name in ("eve", "bob"):
        await api.add_user(name)
    for name, vhost in (each.split("/") for each in holders):
        assert (await typed(f"users assign {name} user.eve --vhost {vhost or '/'}"))[0] == 0
    for key in "ab":
        assert await typed(f"users allow eve --producer {key}") == (
            0,
            "user eve has the permission through the role user.eve/",
        )
    asked = (("SubmitMessage", "a"), ("SubmitMessage", "b"), ("GetMessages", "q"))
    assert [machine.vhost(0).may("eve", AccessQuery(*each)) for each in asked] == [True, True, "eve/" in holders]
    assert [role.permissions for role in machine.roles() if role.name == "user.eve"] == [READ_ALL]
    await typed("users delete eve --yes")
    assert [each for each in machine.role_names() if "eve" in each] == ["user.eve"] * ("bob/" in holders)


@AT_BOTH_VERSIONS
async def test_create_keeps_a_role_that_someone_else_has_created_since_it_looked(api, typed, monkeypatch):
    async def find_nothing_yet(client, name):
        api.log.apply(c.CreateRole(api.admin, name, "{}", READ_ALL))

    monkeypatch.setattr(roles, "find_role", find_nothing_yet)
    status, output = await typed("roles create clerk --allow PeekQueue:*")
    assert (status, "already exists" in output) == (1, True)
    assert [role.permissions for role in api.log.machine.roles() if role.name == "clerk"] == [READ_ALL]


@pytest.mark.parametrize("has_role", [False, True])
async def test_simultaneous_grants_to_one_user_all_apply(api, typed, has_role):
    await typed("users create eve --without-password" + " --consumer q" * has_role)
    keys = "abcdef"
    results = await asyncio.gather(*(typed(f"users allow eve --producer {key}") for key in keys))
    assert [status for status, _ in results] == [0] * len(keys)
    assert [key for key in keys if not api.log.machine.vhost(0).may("eve", AccessQuery("SubmitMessage", key))] == []


async def test_allow_does_not_bring_back_a_permission_that_was_revoked_since_it_looked(api, typed, monkeypatch):
    await typed("users create eve --without-password --producer revoked")
    list_roles = UserChanges._list_roles

    async def list_and_revoke(self, prefix):
        listed = await list_roles(self, prefix)
        api.log.apply(c.ReplaceRole(api.admin, "user.eve", "{}", READ_ALL))
        return listed

    monkeypatch.setattr(UserChanges, "_list_roles", list_and_revoke)
    assert (await typed("users allow eve --producer a"))[0] == 0
    asked = (("SubmitMessage", "a"), ("SubmitMessage", "revoked"), ("GetMessages", "q"))
    assert [api.log.machine.vhost(0).may("eve", AccessQuery(*each)) for each in asked] == [True, False, True]


@AT_BOTH_VERSIONS
async def test_allow_extends_the_role_that_a_user_has(api, typed):
    await typed("users create eve --without-password --producer a")
    assert await typed("users allow eve --producer b") == (0, "user eve has the permission through the role user.eve")
    assert all(api.log.machine.vhost(0).may("eve", AccessQuery("SubmitMessage", key)) for key in "ab")


@AT_BOTH_VERSIONS
@pytest.mark.parametrize("change", ["allow nobody", "create nobody --without-password --role mistyped"])
async def test_failed_change_leaves_no_role(api, typed, change):
    assert (await typed(f"users {change} --producer a"))[0] == 1
    assert "user.nobody" not in api.log.machine.role_names()


@AT_BOTH_VERSIONS
async def test_personal_roles_come_and_go_in_the_entry_of_their_user_once_the_upgrade_has_ended(
    api, typed, monkeypatch
):
    machine, apply, unused = api.log.machine, type(api.log.machine).apply, set()

    def apply_and_look(self, *arguments):  # A crash can come after any entry.
        reply = apply(self, *arguments)
        unused.update(each.name for each in self.roles() if not each.is_built_in and not each.users)
        return reply

    monkeypatch.setattr(type(machine), "apply", apply_and_look)
    await typed("vhosts create shop")
    assert await typed("users create eve --without-password --producer a") == (0, "user eve has the roles user.eve")
    assert (await typed("users allow eve --consumer q --vhost shop"))[0] == 0
    assert machine.vhost(0).may("eve", AccessQuery("SubmitMessage", "a"))
    assert machine.vhost(1).may("eve", AccessQuery("GetMessages", "q"))
    assert await typed("users delete eve --yes") == (0, "user eve is deleted")
    assert not [each for each in machine.role_names() if "eve" in each]
    assert unused == ({"user.eve", "user.eve/shop"} if machine.version < versions.PERSONAL_ROLES else set())
