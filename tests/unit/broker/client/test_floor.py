"""The client checks once that the members are new enough, and reports a feature that they lack."""

from typing import Any

import pytest

import sybline
from sybline.api.admin import service
from sybline.api.dispatch import Method
from sybline.client.connections import floor
from sybline.client.connections.access import Access
from sybline.client.errors import MEMBER_TOO_OLD_TEXT
from sybline.errors import MembersTooOld
from sybline.state_machine import versions
from tests.support.api_server import Api, serving_api
from tests.support.cluster import ADMIN
from tests.support.python_client import connect, total


def test_client_and_members_have_the_same_floor() -> None:
    assert floor.FLOOR == versions.FLOOR


async def test_members_are_checked_once_per_connection(api: Api) -> None:
    async with connect(api) as broker:
        await broker.create_queue("q")
        await broker.publish("q", b"")
        await broker.consume("q").receive()
    assert api.metrics.started["/sybline.v1.Admin/ListSettings"] == 1


@pytest.mark.parametrize("by_token", [False, True])
async def test_cluster_below_the_floor_gets_no_call_until_it_is_upgraded(
    api: Api, broker: sybline.Broker, monkeypatch: pytest.MonkeyPatch, by_token: bool
) -> None:
    token = broker._connection.login.token
    late = sybline.Broker(Access((api.address,), ADMIN, "", token)) if by_token else connect(api)
    monkeypatch.setattr(floor, "FLOOR", versions.KNOWN + 1)
    for work in (lambda: late.delete_queue("q"), lambda: late.publish("q", b""), late.consume("q").receive):
        with pytest.raises(sybline.BrokerError, match="upgrade the members first") as raised:
            await work()
        assert (raised.value.reason, raised.value.retryable) == ("MEMBERS_TOO_OLD", False)
        assert not raised.value.outcome_unknown
    assert total(api) == 0
    monkeypatch.setattr(floor, "FLOOR", versions.KNOWN)
    async with late:
        await late.publish("q", b"")


async def test_rpc_that_the_member_lacks_gives_one_clear_error(monkeypatch: pytest.MonkeyPatch) -> None:
    build_service = service.Service

    def without_rpc(name: str, dispatcher: Any, methods: list[Method[Any]]) -> Any:
        return build_service(name, dispatcher, [each for each in methods if each.name != "GetQueue"])

    monkeypatch.setattr(service, "Service", without_rpc)
    async with serving_api() as api, connect(api) as broker:
        with pytest.raises(sybline.BrokerError, match=MEMBER_TOO_OLD_TEXT) as raised:
            await broker.queue_info("q")
    assert (raised.value.reason, raised.value.retryable) == ("MEMBERS_TOO_OLD", False)


async def test_call_that_needs_a_later_state_version_is_not_retried(api: Api, broker: sybline.Broker) -> None:
    api.log.error = MembersTooOld("member 2 is not upgraded")
    with pytest.raises(sybline.BrokerError, match="member 2 is not upgraded") as raised:
        await broker.update_queue("q", max_messages=5)
    api.log.error = None
    assert (type(raised.value), raised.value.reason) == (sybline.BrokerError, "MEMBERS_TOO_OLD")
