"""Programs with the earlier Go client (wire contract §5)."""

import asyncio
import time
from collections.abc import AsyncIterator, Callable

import grpc
import pytest

from sybline import limits
from sybline.v1 import admin_pb2, mq_pb2
from tests.support.admin_cli import ask
from tests.support.balancer import Balancer
from tests.support.client import Client, Metadata, logged_in
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, Cluster
from tests.support.old_client import (
    NO_AUTH,
    NON_LEADER,
    REDIRECTS,
    ArgumentRefused,
    OldClient,
    OldClientError,
    OldConsumer,
)
from tests.support.waiting import HANG_S, wait_for, wait_until

pytestmark = pytest.mark.integration
LEASE_S = 3.0  # where leases have to end; what is held is answered before, on a busy machine, too
ATTEMPTS = 20  # the client's three, ten seconds apart, last as long as these


def build_client(
    cluster: Cluster, username: str = ADMIN, password: str = ADMIN_PASSWORD, *, login_rule_s: float = 30.0
) -> OldClient:
    return OldClient(
        cluster.addresses,
        username,
        password,
        timeout_attempts=ATTEMPTS,
        timeout_s=0.2,
        reconnect_sleep_s=1.5,
        login_rule_s=login_rule_s,
    )


@pytest.fixture
async def old_client(cluster: Cluster) -> AsyncIterator[OldClient]:
    client = build_client(cluster)
    yield client
    await client.close()


async def test_the_whole_api_works_for_an_old_client(old_client: OldClient) -> None:
    async with asyncio.timeout(HANG_S):
        await old_client.connect()
        await old_client.create_queue("key", "old-all", 100, 3, has_dl_queue=True)
        await old_client.submit_message("key", b"a")
        await old_client.submit_batch([("key", b"b"), ("key", b"c")])
        one, two, three = await old_client.get_messages("old-all", 10)
        await old_client.ack("old-all", one[0])
        await old_client.nack("old-all", two[0])
        await old_client.batch_nack("old-all", [three[0]])
        again = await old_client.get_messages("old-all", 10)
        assert [data for _, data in again] == [b"b", b"c"]
        await old_client.batch_ack("old-all", [message_id for message_id, _ in again])
        await old_client.add_routing_key("key-2", "old-all")
        await old_client.delete_routing_key("key-2", "old-all")
        await old_client.delete_oueue("old-all")
        await old_client.create_user("old-user", "password")
        await old_client.create_role('{"role": "old-role", "actions": {"Ack": "allow:*"}}')
        await old_client.assign_role("old-role", "old-user")
        await old_client.unassign_role("old-role", "old-user")
        await old_client.delete_user("old-user")
        await old_client.logout()
    assert old_client.seen_texts == []
    with pytest.raises(ArgumentRefused, match="must request more than zero"):
        await old_client.get_messages("old-all", 0)


async def test_client_survives_a_leader_crash_between_login_and_publish(
    cluster: Cluster, old_client: OldClient
) -> None:
    await old_client.connect()
    await old_client.create_queue("between", "between", 100, 3, has_dl_queue=False)
    cluster[old_client.place + 1].kill()
    async with asyncio.timeout(HANG_S):
        await old_client.submit_message("between", b"a")  # no call to Login: rule 2
        assert [data for _, data in await old_client.get_messages("between", 1)] == [b"a"]
    assert old_client.reconnects >= 1
    assert not any(NO_AUTH in text for text in old_client.seen_texts)


async def test_broken_connection_is_retried_transparently(cluster: Cluster, old_client: OldClient) -> None:
    await old_client.connect()
    await old_client.create_queue("broken", "broken", 1000, 3, has_dl_queue=False)
    [*_] = await old_client.get_messages("broken", 1)
    confirmed = 0

    async def publish() -> None:
        nonlocal confirmed
        for number in range(100):
            await old_client.submit_message("broken", f"{number}".encode())
            confirmed += 1
            if confirmed == 30:
                cluster[old_client.place + 1].kill()
            got = await old_client.get_messages("broken", 5)
            await old_client.batch_ack("broken", [message_id for message_id, _ in got])
            await old_client.create_queue("broken", "broken", 1000, 3, has_dl_queue=False)

    async with asyncio.timeout(HANG_S):
        await publish()
    assert confirmed == 100
    assert old_client.reconnects >= 1
    assert all(any(r in text for r in REDIRECTS) for text in old_client.seen_texts), old_client.seen_texts


async def test_a_client_on_a_follower_does_not_notice_a_killed_leader(cluster: Cluster, old_client: OldClient) -> None:
    leader = await cluster.wait_leader()
    follower = min(set(cluster.members) - {leader})
    await old_client.connect(prefer=follower - 1)
    await old_client.create_queue("w4", "w4", 1000, 3, has_dl_queue=False)
    consumer = OldConsumer(old_client, "w4", capacity=10, period_s=0.02)
    consumer.start()
    for number in range(60):
        if number == 20:
            cluster[leader].kill()
        async with asyncio.timeout(HANG_S):
            await old_client.submit_message("w4", str(number).encode())
            message_id, data = await consumer.received.get()
            await consumer.ack(message_id)
        assert data == str(number).encode()
    await consumer.stop()
    assert old_client.reconnects == 0
    assert not any(NON_LEADER in text for text in old_client.seen_texts)


async def test_nacked_message_returns_to_the_same_consumer_only_if_there_is_no_other_consumer(
    cluster: Cluster,
) -> None:
    one, two = build_client(cluster), build_client(cluster)
    await one.connect()
    await two.connect(prefer=1)
    await one.create_queue("w9", "w9", 100, 5, has_dl_queue=False)
    await one.submit_message("w9", b"lone")
    [(message_id, _)] = await one.get_messages("w9", 1)
    await one.nack("w9", message_id)
    assert await one.get_messages("w9", 1) == [(message_id, b"lone")]
    await one.ack("w9", message_id)
    first = OldConsumer(one, "w9", capacity=1, period_s=0.05)
    second = OldConsumer(two, "w9", capacity=1, period_s=0.05)
    first.start()
    await one.submit_message("w9", b"shared")
    async with asyncio.timeout(HANG_S):
        message_id, _ = await first.received.get()
        second.start()
        await wait_for(lambda: second.polls >= 2, what="a second poller")
        await first.nack(message_id)
        assert await second.received.get() == (message_id, b"shared")
        await second.ack(message_id)
    await first.stop()
    await second.stop()
    await one.close()
    await two.close()


async def test_a_client_that_starts_as_the_leader_dies_finds_the_next_one(cluster: Cluster) -> None:
    """The client asks each member once, and gives up if none is the leader.

    Only a very long election may cause that.
    """
    leader = await cluster.wait_leader()
    cluster[leader].kill()
    async with asyncio.timeout(HANG_S):
        while not await _finds_a_leader(cluster):
            pass


async def _finds_a_leader(cluster: Cluster) -> bool:
    client, began_s = build_client(cluster), time.monotonic()
    try:
        await client.connect()
        await client.create_queue("next", "next", 100, 3, has_dl_queue=False)
    except OldClientError:
        assert time.monotonic() - began_s >= limits.IS_LEADER_WAIT_S, "a member says no before it has waited"
        return False
    finally:
        await client.close()
    return True


async def test_old_clients_publish_and_consume_through_a_load_balancer_before_and_after_a_leader_crash(
    own_cluster: Callable[..., Cluster],
) -> None:
    cluster = own_cluster(settings={"SYBLINE_GRPC__SHARED_ADDRESS": "true"})
    await cluster.restart()

    async def the_leader() -> int | None:  # by the metrics, because every member says that it leads
        leaders = [m for m in cluster.members if (await cluster.metrics(m)).get("sybline_raft_is_leader")]
        return leaders[0] if len(leaders) == 1 else None

    leader = await wait_until(the_leader, what="one leader")
    async with Balancer(cluster.addresses) as balancer, asyncio.timeout(HANG_S):
        for number in range(2 * len(cluster.addresses)):
            if number == len(cluster.addresses):
                cluster[leader].kill()  # the next client starts in the moment of an election
            client = OldClient(
                [balancer.address],
                ADMIN,
                ADMIN_PASSWORD,
                timeout_attempts=ATTEMPTS,
                timeout_s=0.2,
                reconnect_sleep_s=1.5,
            )
            await client.connect()
            await client.create_queue("shared", "shared", 100, 3, has_dl_queue=False)
            await client.submit_message("shared", str(number).encode())
            [(message_id, data)] = await client.get_messages("shared", 1)
            assert data == str(number).encode()
            await client.ack("shared", message_id)
            await client.logout()
            await client.close()


async def test_old_client_logs_in_again_after_token_expiry_and_expired_leases_redeliver_or_dead_letter(
    own_cluster: Callable[..., Cluster],
) -> None:
    """One cluster with short times for all tests that need them."""
    cluster = own_cluster(settings={"NODE_TTL": f"{LEASE_S:g}"})
    await cluster.start_and_wait()
    async with await logged_in(cluster.addresses[0]) as admin:
        await admin.call("CreateUser", mq_pb2.UserCreds(username="w3", password="first"))
        await admin.call("AssignRole", mq_pb2.AssignRoleRequest(role="ROOT", username="w3"))
        for name in ("w3", "w3-gone"):
            await admin.create_queue(name)
    client = build_client(cluster, "w3", "first", login_rule_s=0.3)
    await _set_token_lifetime(cluster, 3)
    await client.connect(prefer=0)
    await _set_token_lifetime(cluster, 3600)  # all others
    await asyncio.gather(_old_token_after_expiry(cluster, client), _leases_end_and_count(cluster), _poison(cluster))


async def _set_token_lifetime(cluster: Cluster, seconds: int) -> None:
    """Set the token lifetime for further logins at the first member."""
    values = {"sessions.token_duration_s": str(seconds)}
    await ask(cluster.addresses[0], "UpdateSettings", admin_pb2.UpdateSettingsRequest(values=values))


async def _old_token_after_expiry(cluster: Cluster, client: OldClient) -> None:
    """Every stale-header method works with the old token after a resume."""
    old_headers = client.headers
    await wait_until(lambda: _is_refused(cluster, old_headers), what="the token's end", poll_s=0.2)
    await client.submit_batch([("w3", b"a"), ("w3", b"b")])
    assert client.headers != old_headers
    assert NO_AUTH in client.seen_texts[0]
    held = await client.get_messages("w3", 10)
    client.headers = old_headers
    await client.nack("w3", held[0][0])
    await client.batch_nack("w3", [held[1][0]])
    await client.add_routing_key("w3-key", "w3")
    await client.delete_routing_key("w3-key", "w3")
    await client.delete_oueue("w3-gone")
    await client.create_user("w3-user", "password")
    await client.delete_user("w3-user")
    await client.change_password("first", "second")
    assert len(client.seen_texts) == 1
    await client.close()


async def _is_refused(cluster: Cluster, headers: Metadata) -> bool:
    async with Client(cluster.addresses[2]) as client:
        client.metadata = headers
        try:
            await client.fetch("w3", 1)
        except grpc.aio.AioRpcError as error:
            return error.code() == grpc.StatusCode.UNAUTHENTICATED
    return False


async def _leases_end_and_count(cluster: Cluster) -> None:
    """A lease ends after its time, never before, and the message keeps its place."""
    async with await logged_in(cluster.addresses[0]) as one, await logged_in(cluster.addresses[1]) as two:
        await one.create_queue("leases")
        await one.publish_batch([("leases", b"a"), ("leases", b"b")])
        start = time.monotonic()
        assert [body for _, body in await one.fetch("leases")] == [b"a", b"b"]
        (_, first), *_ = await _fetch_some(two, "leases")
        assert time.monotonic() - start >= LEASE_S
        assert first == b"a"


async def _poison(cluster: Cluster) -> None:
    """Consumers die with a message. At its limit it becomes a dead letter, and other messages are not delayed."""
    async with await logged_in(cluster.addresses[1]) as admin:
        await admin.create_queue("poison", retry_limit=2, dead_letter=True)
        await admin.publish("poison", b"poison")
    for _ in range(2):
        dying = await logged_in(cluster.addresses[2])
        assert [body for _, body in await _fetch_some(dying, "poison")] == [b"poison"]
        await dying.close()
    async with await logged_in(cluster.addresses[0]) as client:
        assert [body for _, body in await _fetch_some(client, "poison-dlq")] == [b"poison"]


async def _fetch_some(client: Client, queue: str) -> list[tuple[bytes, bytes]]:
    async with asyncio.timeout(LEASE_S + HANG_S):
        while not (got := await client.fetch(queue)):
            await asyncio.sleep(0.05)
    return got


async def test_wrong_credentials_fail_without_a_retry_loop(cluster: Cluster) -> None:
    client = OldClient(cluster.addresses, "old-nobody", "wrong", timeout_attempts=1, timeout_s=0.1)
    with pytest.raises(OldClientError, match="invalid login details"):
        await client.connect()
    assert len(client.seen_texts) == 2
    await client.close()
