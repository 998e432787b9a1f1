"""A grant changes what one user may do in one virtual host, whoever has named the existing roles."""

import pytest

from sybline.state_machine import commands as c
from sybline.state_machine.permissions.questions import AccessQuery

READ_ALL = (c.Permission("GetMessages", ("*",), ()),)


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


async def test_grant_for_a_missing_user_leaves_no_role(api, typed):
    assert (await typed("users allow nobody --producer a"))[0] == 1
    assert "user.nobody" not in api.log.machine.role_names()
