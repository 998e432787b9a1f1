"""What an old client sees on the wire, on real members."""

import grpc
import pytest

from sybline.v1 import mq_pb2
from tests.support.client import Client, is_from_server, logged_in
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, Cluster
from tests.support.raw_grpc import raw_unary
from tests.support.refusals import RESERVED, refused
from tests.support.waiting import wait_until

pytestmark = pytest.mark.integration
BODY_MAX = 4_193_280
ECHO = ("grpc-accept-encoding", "identity, deflate, gzip")


async def test_responses_are_never_compressed(client: Client) -> None:
    await client.create_queue("w1")
    await client.publish("w1", bytes(20_000))
    request = mq_pb2.RequestMessageData(queueName="w1", amount=1).SerializeToString()
    answer = await raw_unary(client.address, "/MQ.MQEndpoints/GetMessages", request, [*client.metadata, ECHO, ECHO])
    assert not answer.is_compressed
    assert mq_pb2.MessageCollection.FromString(answer.message).messages[0].data == bytes(20_000)
    await client.drain("w1")


@pytest.mark.parametrize("text", RESERVED)
async def test_errors_never_echo_strings_that_legacy_clients_match_on(client: Client, text: str) -> None:
    calls = [
        ("SubmitMessage", mq_pb2.MessageInfo(routingKey=text, data=b"a")),
        ("GetMessages", mq_pb2.RequestMessageData(queueName=text, amount=1)),
        ("Ack", mq_pb2.AckUpdate(queueName=text, id=b"\xff" * 16)),
        ("BatchAck", mq_pb2.BatchAckUpdate(queueName=text, id=[b"\xff" * 16])),
        ("AddRoutingKey", mq_pb2.AddRoute(queueName=text, routeName=text)),
        ("AssignRole", mq_pb2.AssignRoleRequest(role=text, username=text)),
        ("CreateRole", mq_pb2.CreateRoleRequest(role=text)),
        ("CreateQueue", mq_pb2.QueueInfo(routingKey="k", name=text + "\n", size=1)),
    ]
    for method, request in calls:
        with pytest.raises(grpc.aio.AioRpcError) as info:
            await client.call(method, request)
        details = info.value.details() or ""
        assert not any(reserved in details for reserved in RESERVED), (method, details)
        assert is_from_server(info.value), (method, info.value.code(), details)


async def test_largest_body_round_trips(client: Client) -> None:
    await client.create_queue("w6")
    body = b"x" * BODY_MAX
    await client.publish("w6", body)
    with refused("INVALID_ARGUMENT", f"exceeds the limit of {BODY_MAX} bytes"):
        await client.publish("w6", body + b"x")
    assert await client.drain("w6") == [body]


async def test_login_response_metadata_contains_only_the_token_and_the_username(cluster: Cluster) -> None:
    for address in cluster.addresses:
        async with Client(address) as client:
            metadata = await client.login()
            assert sorted(key for key, _ in metadata) == ["syb-token", "username"]
            assert dict(metadata)["username"] == ADMIN


async def test_batch_ack_with_many_unknown_ids_gives_a_summary_error(client: Client) -> None:
    await client.create_queue("w11")
    with refused("FAILED_PRECONDITION", "10000 of 10000 ids could not be settled"):
        await client.batch_ack("w11", [n.to_bytes(16, "big") for n in range(10_000)])
    with refused("INVALID_ARGUMENT", "invalid UUID (got 3 bytes)"):
        await client.batch_ack("w11", [b"\xff" * 16, b"abc"])


async def test_a_token_from_one_member_works_on_every_other_at_once(cluster: Cluster) -> None:
    async with await logged_in(cluster.addresses[0]) as client:
        for address in cluster.addresses[1:]:
            async with Client(address) as elsewhere:
                elsewhere.metadata = client.metadata
                await elsewhere.create_queue("token-everywhere")
    async with Client(cluster.addresses[1]) as bearer:
        bearer.metadata = (("authorization", f"Bearer {dict(client.metadata)['syb-token']}"),)
        await bearer.create_queue("token-everywhere")


async def test_calls_without_a_session_are_unauthenticated(cluster: Cluster) -> None:
    async with Client(cluster.addresses[0]) as client:
        with refused("UNAUTHENTICATED", "no valid auth token provided") as info:
            await client.publish("nowhere", b"a")
        assert info.value.details() == "no valid auth token provided"
        with refused("UNAUTHENTICATED", "invalid login details"):
            await client.login(password="wrong")
        with refused("UNAUTHENTICATED", "invalid login details"):
            await client.login("nobody", ADMIN_PASSWORD)


async def test_client_port_does_not_serve_raft_or_session_replication_rpcs(cluster: Cluster) -> None:
    async with Client(cluster.addresses[0]) as client:
        for path in (
            "/auth.Session/PropagateSession",
            "/raft.RaftGRPC/AppendEntries",
            "/raft.RaftGRPC/RequestVote",
            "/MQ.MQEndpoints/Nothing",
        ):
            with pytest.raises(grpc.aio.AioRpcError) as info:
                await client.channel.unary_unary(path)(b"\x0a\x00", timeout=60)
            assert info.value.code() == grpc.StatusCode.UNIMPLEMENTED, path


async def test_every_member_serves_health_checks_and_http(cluster: Cluster) -> None:
    for member in cluster.members:
        assert (await cluster.http_get(member, "/livez"))[0] == 200
        metrics = await cluster.metrics(member)
        assert metrics["sybline_raft_term"] >= 1
        async with Client(cluster[member].address) as client:
            # Later than /readyz, which the cluster was asked before this test.
            await wait_until(lambda c=client: _is_healthy(c), what="SERVING")
    await wait_until(lambda: _one_leads(cluster), what="one leader by the metrics")


async def _is_healthy(client: Client) -> bool:
    check = client.channel.unary_unary("/grpc.health.v1.Health/Check")
    return bool(await check(b"", timeout=60) == b"\x08\x01")


async def _one_leads(cluster: Cluster) -> bool:
    pages = [await cluster.metrics(member) for member in cluster.members]
    return sum(page["sybline_raft_is_leader"] for page in pages) == 1
