"""No command reports a removal that it did not make."""

import pytest

from tests.support.admin_cli import Typed

pytestmark = pytest.mark.slow


async def test_deleting_a_missing_object_exits_0_and_says_nothing_changed_in_the_named_virtual_host(
    typed: Typed,
) -> None:
    steps = {
        "vhosts create v": "vhosts delete v --yes",
        "queues create q --vhost v": "queues delete q --yes --vhost v",
        "queues bind q k --vhost v": "queues unbind q k --vhost v",
        "exchanges create e --kind topic --vhost v": "exchanges delete e --yes --vhost v",
        "exchanges bind e k --queue q --vhost v": "exchanges unbind e k --queue q --vhost v",
        'policies set p q {"max-length":1} --vhost v': "policies delete p --vhost v",
    }
    for line in steps:
        assert (await typed(line))[0] == 0, line
    forgotten = "policy p does not exist in the default virtual host; nothing was changed"
    assert await typed("policies delete p") == (0, forgotten)
    for line in reversed(steps.values()):
        status, text = await typed(line)
        assert (status, "nothing" in text) == (0, False), line
        status, text = await typed(line)
        assert (status, "virtual host v" in text, text.endswith("nothing was changed")) == (0, True, True), line


async def test_removing_a_missing_account_or_member_fails(typed: Typed) -> None:
    for line in ("users delete no --yes", "roles delete no", "users unassign sybline PRODUCER", "members remove 99"):
        assert (await typed(line))[0] == 1, line
