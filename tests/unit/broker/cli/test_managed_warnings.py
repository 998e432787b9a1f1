"""A command that changes what a resource manages names that resource."""

import pytest

from sybline.state_machine.commands import ApplyUser, Owner, SetClaim, SetQueueOwner
from tests.support.admin_cli import Typed
from tests.support.api_server import Api
from tests.support.waiting import HANG_S

UNDONE = "the operator will undo this change unless you make it in that resource"
BINDING = 'binding/["events","new","queue","orders",{}]'


@pytest.fixture
async def managed(api: Api, typed: Typed) -> Typed:
    for line in (
        "queues create orders",
        "queues create free",
        "exchanges create events --kind topic",
        "exchanges bind events new --queue orders",
    ):
        status, printed = await typed(line)
        assert status == 0, printed
    api.log.apply(SetQueueOwner(api.admin, "orders", Owner("SyblineQueue shop/o", "{}"), ""))
    for claim in ("exchange/events", BINDING, "policy/short", "vhost/shop"):
        kind = claim.partition("/")[0].title()
        api.log.apply(SetClaim(api.admin, claim, Owner(f"Sybline{kind} shop/o", "{}"), ""))
    password = await api.hasher.hash("p", deadline_s=HANG_S)
    api.log.apply(ApplyUser(api.admin, "app", Owner("SyblineUser shop/o", "{}"), "", (), "{}", (), password, "1", 0))
    return typed


@pytest.mark.parametrize(
    ("line", "warning"),
    [
        ("queues update orders --rate-limit 5/s", f"queue orders is managed by SyblineQueue shop/o: {UNDONE}"),
        ("queues delete orders --yes", f"queue orders is managed by SyblineQueue shop/o: {UNDONE}"),
        (
            "queues pause orders",
            "SyblineQueue shop/o: the operator will undo this change if that resource sets `paused`",
        ),
        ("queues resume orders", "if that resource sets `paused`"),
        ("exchanges delete events --yes", f"exchange events is managed by SyblineExchange shop/o: {UNDONE}"),
        (
            "exchanges unbind events new --queue orders",
            "this binding is managed by SyblineBinding shop/o",
        ),
        ('policies set short ^x {"max-length":1}', f"policy short is managed by SyblinePolicy shop/o: {UNDONE}"),
        ("vhosts create shop", f"vhost shop is managed by SyblineVhost shop/o: {UNDONE}"),
        ("users assign app ROOT", f"user app is managed by SyblineUser shop/o: {UNDONE}"),
    ],
)
async def test_change_of_a_managed_object_succeeds_with_one_warning(managed: Typed, line: str, warning: str) -> None:
    status, printed = await managed(line)
    assert (status, printed.count(warning)) == (0, 1), printed


async def test_what_the_operator_leaves_alone_gets_no_warning(managed: Typed) -> None:
    for line in (
        "queues pause free",
        "queues purge orders --yes",
        "queues update orders --rate-limit 5/s --dry-run",
        "users disable app --yes",
    ):
        status, printed = await managed(line)
        assert (status, "is managed by" in printed) == (0, False), printed
