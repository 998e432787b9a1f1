"""A response that no page bounds is built only if the member has the memory for it."""

from unittest.mock import AsyncMock, Mock

import pytest

from sybline import limits
from sybline.errors import Overloaded
from sybline.state_machine.commands import Policy
from sybline.v1 import queues_pb2, queues_pb2_grpc, vhosts_pb2, vhosts_pb2_grpc
from tests.support.refusals import refused


@pytest.fixture
def api(amqp):
    return amqp.api


async def test_policies_beyond_the_size_of_a_page_are_listed_only_if_their_copies_fit(api, monkeypatch):
    async with api.client() as client:
        policy = Policy("p", "x" * limits.POLICY_BYTES_MAX, "{}", "all", 0, False)
        monkeypatch.setattr(type(api.log.machine.vhost(0)), "policies", lambda _: [policy] * 2_000)
        stub, request = vhosts_pb2_grpc.VhostsStub(client.channel), vhosts_pb2.ListPoliciesRequest()
        assert len((await stub.ListPolicies(request, metadata=client.metadata)).policies) == 2_000
        api.memory = 245 * limits.MIB, 256 * limits.MIB
        with refused("UNAVAILABLE", "memory for a response of 1 MiB"):
            await stub.ListPolicies(request, metadata=client.metadata)


@pytest.mark.parametrize("shortage", ["free memory", "unread responses"])
async def test_change_of_a_queue_lacks_memory_for_its_response_only_before_it_is_applied(api, monkeypatch, shortage):
    machine, context = api.log.machine, api.api_context

    def is_applied():
        return machine.queue("q").options.paused

    def check(*_, **__):
        if is_short():
            raise Overloaded("memory for the test")
        return Mock()

    async with api.client() as client:
        stub, keys = queues_pb2_grpc.QueuesStub(client.channel), [str(each).ljust(255, "k") for each in range(300)]
        await stub.DeclareQueue(queues_pb2.DeclareQueueRequest(name="q", routing_keys=keys), metadata=client.metadata)
        if shortage == "free memory":
            monkeypatch.setattr(type(context.room), "admit_response", check)
        else:
            monkeypatch.setattr(context.in_flight.unread_listings, "reserve", AsyncMock(side_effect=check))
        request = queues_pb2.ConfigureQueueRequest(name="q", options={"paused": True})
        is_short = Mock(return_value=True)
        with refused("UNAVAILABLE", "memory for the test"):
            await stub.ConfigureQueue(request, metadata=client.metadata)
        assert not is_applied()
        is_short.side_effect = is_applied
        assert len((await stub.ConfigureQueue(request, metadata=client.metadata)).queue.routing_keys) == 300
