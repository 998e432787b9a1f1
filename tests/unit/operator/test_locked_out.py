"""A rejected operator login is reported as such, and not as quorum loss or unreachable members."""

import asyncio
from dataclasses import replace

import pytest

from sybline_operator.cluster.broker_admin import GrpcAdmin
from sybline_operator.cluster.broker_session import Credentials
from sybline_operator.cluster.observe import _describe_operator_login_failure
from sybline_operator.planning.decision import Goal
from sybline_operator.planning.observation import ObservedCluster
from sybline_operator.planning.plan import make_plan
from sybline_operator.planning.reasons import Refusal
from sybline_operator.status import Condition, build_cluster_status
from tests.support.api_server import serving_api
from tests.support.cluster import ADMIN, ADMIN_PASSWORD
from tests.support.ports import free_port
from tests.support.waiting import HANG_S
from tests.unit.operator.planner_loop import settle
from tests.unit.operator.world import NAMES, World

TRIES = 12  # more than the failed logins of a minute that a member allows


def ask(address: str, user: str, password: str) -> tuple[bool, bool]:
    """Return whether the members respond, and whether they reject the account."""
    admin = GrpcAdmin([address], Credentials(user, password))
    try:
        return admin.membership() is not None, admin.is_refused
    finally:
        admin.close()


async def test_rejected_login_is_distinguished_from_unreachable_members(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setitem(GrpcAdmin._call.__kwdefaults__, "timeout_s", HANG_S)  # a pause of the machine is no silence
    async with serving_api() as api:
        await api.add_user("clerk")
        expected = {
            (api.address, ADMIN, ADMIN_PASSWORD): (True, False),
            (api.address, "clerk", "clerk"): (False, True),
            (api.address, "nobody", "any"): (False, True),
            (f"127.0.0.1:{free_port()}", ADMIN, ADMIN_PASSWORD): (False, False),
        }
        assert {key: await asyncio.to_thread(ask, *key) for key in expected} == expected
        for _ in range(TRIES):
            assert await asyncio.to_thread(ask, api.address, ADMIN, "wrong") == (False, True)


@pytest.fixture
def locked_out() -> ObservedCluster:
    """Return a healthy cluster whose members reject the operator's login."""
    world = World("a")
    settle(world, Goal(3, "a"))
    seen = world.observe()
    return replace(seen, membership=None, statuses={}, locked_out="members refuse the password")


def facts(seen: ObservedCluster) -> dict[str, Condition]:
    goal = Goal(3, "a")
    return {fact.type: fact for fact in build_cluster_status(seen, make_plan(goal, seen), goal, generation=1)[1]}


def test_wrong_password_is_reported_without_marking_the_cluster_unavailable(locked_out: ObservedCluster) -> None:
    told = facts(locked_out)
    assert told["Available"].is_true
    assert told["QuorumHealthy"].is_true
    for kind in ("QuorumHealthy", "Progressing", "Degraded"):
        assert (told[kind].reason, told[kind].message) == (Refusal.LOGIN_REFUSED, "members refuse the password")


def test_cluster_is_reported_unavailable_if_the_operator_login_is_rejected_and_no_pod_is_ready(
    locked_out: ObservedCluster,
) -> None:
    pods = tuple(replace(pod, ready=False) for pod in locked_out.pods)
    told = facts(replace(locked_out, pods=pods))
    assert not told["Available"].is_true
    assert not told["QuorumHealthy"].is_true


def test_a_secret_without_username_or_password_is_reported() -> None:
    assert "the Secret orders-admin does not have" in _describe_operator_login_failure(NAMES, None, None)
