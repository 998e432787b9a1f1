"""Each kind of thing that a release can store, with the questions that show it. A new kind gets a function here."""

import asyncio
import json
import socket
import time
from collections.abc import Awaitable, Callable
from typing import Final

import pika

from tests.support.cluster import ADMIN
from tests.support.streams import frame, publish_frame
from tests.support.waiting import wait_for, wait_until
from tests.upgrades.stored.scene import Scene

DAY_MS: Final = 86_400_000  # Nothing is due or expires sooner, so that the answers hold while a test runs.
PASSWORD: Final = "a password of the tests"
type Kind = Callable[[Scene], Awaitable[None]]
KINDS: Final[list[tuple[int, Kind]]] = []


def since(version: int) -> Callable[[Kind], Kind]:
    def register(kind: Kind) -> Kind:
        KINDS.append((version, kind))
        return kind

    return register


async def create_queue(s: Scene, name: str, *, attempts: int = 100, dead_letters: bool = False) -> str:
    queue = s.name(name)
    await s.client.create_queue(queue, size=10_000, retry_limit=attempts, dead_letter=dead_letters)
    return queue


async def wait_for_messages(s: Scene, queue: str, count: int) -> None:
    async def has_arrived() -> bool:
        return len((await s.do("Queues.PeekMessages", name=queue)).messages) == count

    await wait_until(has_arrived, what=f"{count} messages in {queue}")


@since(1)
async def ready_leased_and_nacked_messages_and_their_session(s: Scene) -> None:
    queue, user = await create_queue(s, "orders"), s.name("worker")
    await s.do("AddRoutingKey", queueName=queue, routeName=s.name("second-key"))
    await s.client.publish_batch([(queue, f"order {number}".encode()) for number in range(6)])
    await s.client.publish(s.name("second-key"), bytes(range(256)))
    await s.do("CreateUser", username=user, password=PASSWORD)
    await s.do("AssignRole", username=user, role="ROOT")
    session = await s.log_in(user, PASSWORD)
    leased = (await s.do("GetMessages", session, queueName=queue, amount=5)).messages
    acked, nacked, acked_later, nacked_later, _ = (each.id.decode("latin-1") for each in leased)
    await s.do("Ack", session, queueName=queue, id=acked)
    await s.do("Nack", session, queueName=queue, id=nacked)
    s.change("Ack", session, queueName=queue, id=acked_later)
    s.change("Nack", session, queueName=queue, id=nacked_later)
    s.change("SubmitMessage", routingKey=s.name("second-key"), data="by the stored key")
    s.deliver(queue)
    if s.version >= 2:
        s.read("Accounts.ListSessions", username=user)


@since(1)
async def dead_letters(s: Scene) -> None:
    queue = await create_queue(s, "failing", attempts=1, dead_letters=True)
    await s.client.publish(queue, b"failed once")
    ((taken, _),) = await s.client.fetch(queue, 1)
    await s.client.nack(queue, taken)
    if s.version >= 2:
        await s.client.publish(queue, b"rejected")
        await s.settle(queue, "rejected", **s.since(7, reject_errors=["ValueError: no such order"]))
    s.deliver(queue)
    s.deliver(f"{queue}-dlq")


@since(1)
async def idempotency_keys(s: Scene) -> None:
    queue = await create_queue(s, "once")
    key = {"syb-idempotency-key": queue}
    await s.do("SubmitMessage", key, routingKey=queue, data="stored once")
    s.change("SubmitMessage", key, routingKey=queue, data="stored once")
    s.deliver(queue)


@since(1)
async def users_roles_and_deletions(s: Scene) -> None:
    queue, gone = await create_queue(s, "allowed"), await create_queue(s, "deleted")
    user, role = s.name("ann"), s.name("sender")
    actions = {"SubmitMessage": f"allow:{queue}", "ChangePassword": "allow"}
    await s.do("CreateRole", role=json.dumps({"role": role, "actions": actions}))
    for each in (user, gone):
        await s.do("CreateUser", username=each, password="the first password")
    await s.do("AssignRole", username=user, role=role)
    earlier = await s.log_in(user, "the first password")
    await s.do("ChangePassword", earlier, username=user, oldPassword="the first password", newPassword=PASSWORD)
    await s.client.publish(gone, b"deleted with its queue")
    await s.do("DeleteQueue", queueName=gone)
    await s.do("DeleteUser", username=gone)
    session = await s.log_in(user, PASSWORD)
    s.change("Login", username=user, password=PASSWORD)
    s.change("SubmitMessage", session, routingKey=queue, data="allowed by the role")
    s.refusal("GetMessages", session, queueName=queue, amount=1)
    s.refusal("GetMessages", queueName=gone, amount=1)
    s.refusal("Login", username=gone, password="the first password")
    s.deliver(queue)
    if s.version >= 2:
        await s.do("Queues.SetQueueAccess", name=queue, access={"producers": [user]})
        await s.do("Accounts.PutRole", name=s.name("reader"), rights=[{"action": "GetMessages", "allow": ["a*"]}])
        s.read("Accounts.ListUsers", prefix=user, password_hashes=True)
        s.read("Accounts.ListRoles", prefix=s.prefix)


@since(2)
async def headers_producers_and_delayed_nacks(s: Scene) -> None:
    queue = await create_queue(s, "framed")
    headers = [{"texts": {"colour": "grün"}, "data": {"raw": b"\0\xff"}}]
    request = frame(1, b"nacked for a day", b"with headers", key=queue, headers=headers, header_numbers=[0, 0])
    request.producer = queue.encode()[:16].ljust(16)
    assert not (await publish_frame(s.client, request)).refusals
    await s.settle(queue, "returned", return_delays_ms=[DAY_MS], **s.since(7, return_errors=["OSError: try later"]))
    s.deliver(queue)


@since(2)
async def settings(s: Scene) -> None:
    await s.do("Admin.UpdateSettings", values={"queues.lease_s": str(3_000 + len(s.prefix))})
    s.read("Admin.ListSettings")


@since(3)
async def priorities_groups_delays_and_ttls(s: Scene) -> None:
    backoff = {"retry_delay_ms": DAY_MS, "retry_delay_max_ms": 2 * DAY_MS}
    queue = await s.declare("features", max_priority=5, message_ttl_ms=9 * DAY_MS, **backoff)
    await s.publish(queue, "in a backoff")
    await s.settle(queue, "returned")
    await s.publish(queue, "low", priority=1, ttl_ms=2 * DAY_MS)
    await s.publish(queue, "high", {"trace": "7"}, priority=4)
    await s.publish(queue, "delayed", delay_ms=3 * DAY_MS)
    await s.publish(queue, "first of its group", group="bakery")
    await s.publish(queue, "second of its group", group="bakery")
    s.deliver(queue)


@since(3)
async def exchanges_and_bindings(s: Scene) -> None:
    topic, rest = s.name("topic"), s.name("unrouted")
    dead = await s.declare("routed-dead")
    queue = await s.declare("routed", max_messages=1, overflow="drop_oldest", dead_letter_exchange=rest)
    await s.do("Exchanges.CreateExchange", name=rest, kind="EXCHANGE_KIND_FANOUT")
    await s.do("Exchanges.CreateExchange", name=topic, kind="EXCHANGE_KIND_TOPIC", alternate=rest)
    await s.do("Exchanges.Bind", exchange=rest, queue=dead)
    await s.do("Exchanges.Bind", exchange=topic, routing_key="eu.*", queue=queue)
    await s.do("Exchanges.Bind", exchange=topic, routing_key="us.#", destination_exchange=rest)
    for key in ("eu.dropped", "eu.kept", "asia"):
        await s.publish(key, f"sent to {key}", exchange=topic)
    s.read("Exchanges.ListExchanges", prefix=s.prefix)
    s.read("Exchanges.ListBindings", exchange=topic)
    s.change("Messaging.PublishMessage", exchange=topic, routing_key="us.east", body="by the stored bindings")
    s.deliver(queue)
    s.deliver(dead)


@since(3)
async def parked_dead_letters(s: Scene) -> None:
    queue = await s.declare("parking", dead_letter_exchange=s.name("missing"))
    await s.publish(queue, "parked")
    await s.settle(queue, "rejected")
    s.show(queue)


@since(3)
async def owners(s: Scene) -> None:
    owner, queue, user = {"name": "a controller", "data": "its note"}, await s.declare("owned"), s.name("owned")
    await s.do("Queues.SetQueueOwner", name=queue, owner=owner)
    rights = [{"action": "GetMessages", "allow": [queue]}]
    await s.do("Accounts.ApplyUser", username=user, owner=owner, rights=rights, password=PASSWORD, password_version="1")
    s.read("Queues.GetQueue", name=queue)
    s.read("Accounts.ListUsers", prefix=user)
    if s.version >= 4:
        await s.do("Vhosts.SetClaim", name=queue, owner=owner)
        s.read("Vhosts.ListClaims")


@since(3)
async def amqp_arguments_and_properties(s: Scene) -> None:
    queue = s.name("amqp")
    numbered = s.since(10, **{"x-sybline-sequence": f"{queue.encode()[:16].hex():0<32}:{1:015}"})

    def publish() -> None:
        with pika.BlockingConnection(pika.URLParameters(s.cluster.amqp_url(1))) as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            channel.queue_declare(queue, durable=True, arguments={"x-max-length": 50})
            headers = {"number": 7, "nested": {"list": [True]}, **numbered}
            channel.basic_publish("", queue, b"{}", pika.BasicProperties("application/json", headers=headers))

    await asyncio.to_thread(publish)
    s.deliver(queue)


@since(4)
async def virtual_hosts_policies_and_tags(s: Scene) -> None:
    name, user = s.name("tenant"), s.name("bob")
    vhost = {"syb-vhost": name}
    await s.do(
        "Vhosts.PutVhost",
        name=name,
        description="a tenant",
        tags=["eu"],
        limits={"max_queues": 9, **s.since(5, max_share=50)},
    )
    for is_operator, definition in ((False, '{"max-length": 77}'), (True, '{"max-length-bytes": 7777}')):
        policy = {"name": "limits", "pattern": "^in", "definition": definition, "operator": is_operator}
        await s.do("Vhosts.PutPolicy", vhost, policy=policy)
    await s.do("Queues.DeclareQueue", vhost, name="inbox", routing_keys=["inbox"])
    await s.do("SubmitMessage", vhost, routingKey="inbox", data="of a tenant")
    await s.do("Accounts.CreateUser", vhost, username=user, password=PASSWORD)
    await s.do("Accounts.SetUserTags", username=user, tags=["monitoring"])
    if s.version >= 5:
        permissions = {"configure": "^$", "write": "^in", "read": ".*"}
        await s.do("Accounts.SetPermissions", vhost, username=user, permissions=permissions)
        topics = {"exchange": "amq.topic", "write": "^eu", "read": ".*"}
        await s.do("Accounts.SetTopicPermissions", vhost, username=user, permissions=topics)
        identity = {"issuer": "https://login.invalid", "subject": user}
        await s.do("Accounts.SetIdentities", username=user, identities=[identity])
    s.read("Vhosts.ListVhosts")
    s.read("Vhosts.ListPolicies", vhost)
    s.read("Accounts.ListUsers", vhost, prefix=user)
    s.deliver("inbox", vhost)


@since(4)
async def headers_and_hash_exchanges(s: Scene) -> None:
    queue, by_headers, by_hash = await s.declare("matched"), s.name("x-headers"), s.name("x-hash")
    await s.do("Exchanges.CreateExchange", name=by_headers, kind="EXCHANGE_KIND_HEADERS")
    await s.do("Exchanges.CreateExchange", name=by_hash, kind="EXCHANGE_KIND_CONSISTENT_HASH", hash_header="user")
    await s.do("Exchanges.Bind", exchange=by_headers, queue=queue, arguments='{"x-match": "all", "kind": "pdf"}')
    await s.do("Exchanges.Bind", exchange=by_hash, queue=queue, routing_key="3")
    s.read("Exchanges.ListBindings", queue=queue)
    for exchange in (by_headers, by_hash):
        headers = {"texts": {"kind": "pdf", "user": "ann"}}
        s.change("Messaging.PublishMessage", exchange=exchange, routing_key="any", body=exchange, headers=headers)
    s.deliver(queue)


@since(5)
async def streams_and_readers(s: Scene) -> None:
    name = s.name("events")
    definition = {"type": "stream", "options": {"retention_ms": 30 * DAY_MS}}
    await s.do("Queues.DefineQueue", name=name, routing_keys=[name], definition=definition)
    for number in range(5):
        await s.publish(name, f"event {number}", {"number": str(number)})
    reading = {"queue": name, "max_messages": 2, "stream": {"reader": "billing", "start": "first"}}
    first = await s.do("Messaging.FetchMessages", **reading)
    await s.do("Messaging.FetchMessages", **reading, cursor=first.cursor)  # This acks the first two.
    s.show(name)
    s.read("Queues.ListReaders", name=name)
    s.change("Messaging.FetchMessages", **reading)


@since(6)
async def flow_control(s: Scene) -> None:
    queue = await s.declare("paused", paused=True, rate_limit=3, rate_period_ms=DAY_MS, max_unacked=9)
    await s.publish(queue, "held by the pause")
    await s.do("Queues.ConfigureQueue", name=queue, options={"max_unacked": 8})
    s.deliver(queue)
    queue = await s.declare("limited", rate_limit=2, rate_period_ms=30 * DAY_MS, rate_burst=2)
    for body in ("took a token", "gets the last token", "gets no token"):
        await s.publish(queue, body)
    await s.settle(queue, "done")
    s.deliver(queue)


@since(7)
async def unique_keys(s: Scene) -> None:
    queue = await s.declare("unique", unique_until="ack")
    await s.publish(queue, "has the key", {"x-deduplication-header": "invoice-7"})
    s.change(
        "Messaging.PublishMessage",
        routing_key=queue,
        body="a duplicate",
        headers={"texts": {"x-deduplication-header": "invoice-7"}},
    )
    s.deliver(queue)


@since(7)
async def limits_of_groups(s: Scene) -> None:
    queue = await s.declare("tenants", group_rate_limit=5, group_rate_period_ms=DAY_MS)
    await s.do("Queues.ConfigureGroups", name=queue, groups=[{"group": "noisy", "options": {"paused": True}}])
    for group in ("noisy", "quiet"):
        await s.publish(queue, f"of {group}", group=group)
    s.read("Queues.ListGroupExceptions", name=queue)
    s.deliver(queue)


@since(8)
async def schedules(s: Scene) -> None:
    queue, now_ms = await s.declare("periodic"), time.time_ns() // 1_000_000
    times = {"x-sybline-due": str(now_ms - 1_000), "x-sybline-next": str(now_ms + DAY_MS)}
    for name in ("nightly", "paused"):
        await s.publish(queue, name, {"x-sybline-schedule": name, **times})
    await s.do("Queues.ConfigureSchedule", name=queue, schedule="paused", paused=True)
    s.read("Queues.ListSchedules", name=queue)
    repeated = {"texts": {"x-sybline-schedule": "nightly", **times}}
    s.change("Messaging.PublishMessage", routing_key=queue, body="the same occurrence", headers=repeated)
    s.deliver(queue)


@since(8)
async def delayed_exchanges(s: Scene) -> None:
    exchange = s.name("x-delayed")
    await s.do("Exchanges.CreateExchange", name=exchange, kind="EXCHANGE_KIND_FANOUT", delayed=True)
    await s.publish("later", "routed when it is due", exchange=exchange, delay_ms=DAY_MS)
    s.show((await s.do("Exchanges.GetExchange", name=exchange)).exchange.holding_queue)


@since(8)
async def job_defaults_and_orphans(s: Scene) -> None:
    queue = await s.declare("jobs", max_attempts=1)
    later = s.since(9, default_job_history_ms=30 * DAY_MS) | s.since(10, job_limits={"max_unacked": 8})
    await s.do("Queues.ConfigureQueue", name=queue, job_defaults=True, **later)
    await s.publish(queue, "its worker died", {"task": "shop.charge", "id": "job-1"})
    async with s.consuming(queue):
        pass
    await wait_for_messages(s, f"{queue}-dlq", 1)
    if s.version >= 10:
        s.change("Queues.ClaimOrphan", name=queue)
    s.show(queue)
    s.show(f"{queue}-dlq")


@since(9)
async def job_history(s: Scene) -> None:
    queue = await s.declare("recorded", job_history_ms=30 * DAY_MS)

    async def count_runs() -> int:
        return len((await s.do("Queues.FindJobRuns", name=queue)).runs)

    # Each run is stored before the next, so that there are batches to merge, and one that stays as it is.
    for number, verdict in enumerate(("done", "rejected", "done"), 1):
        await s.publish(queue, "[]", {"task": "shop.invoice", "id": f"job-{number}"}, group="bakery")
        await s.settle(queue, verdict, reject_errors=["KeyError: 'id'"] * (verdict == "rejected"))

        async def is_stored(runs: int = number) -> bool:
            return await count_runs() == runs

        await wait_until(is_stored, what=f"the record of run {number}", poll_s=0.2)
    s.read("Queues.FindJobRuns", name=queue)


@since(1)
async def removed_members(s: Scene) -> None:
    joiner = s.cluster.add_joiner()
    joiner.program = s.cluster[1].program
    del joiner.environment["SYBLINE_GRPC__DRAIN_S"]
    joiner.start()

    def is_listening() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", joiner.peer_port)) == 0

    await wait_for(is_listening, what="the start of a fourth member")
    before = (await s.do("Admin.ListMembers")).membership.configuration.version
    added = await s.do("Admin.AddMember", address=joiner.peer_address, expected_version=before)
    await s.do("Admin.RemoveMember", id=added.id, expected_version=added.configuration.version)
    s.cluster.forget(joiner.id).kill()


@since(1)
async def withdrawn_keys_roles_and_sessions(s: Scene) -> None:
    queue, user = await create_queue(s, "withdrawn"), s.name("carl")
    await s.do("AddRoutingKey", queueName=queue, routeName=s.name("former-key"))
    await s.do("DeleteRoutingKey", queueName=queue, routeName=s.name("former-key"))
    s.refusal("SubmitMessage", routingKey=s.name("former-key"), data="by a deleted key")
    await s.do("CreateUser", username=user, password=PASSWORD)
    await s.do("AssignRole", username=user, role="ROOT")
    await s.do("UnassignRole", username=user, role="ROOT")
    kept, ended = await s.log_in(user, PASSWORD), await s.log_in(user, PASSWORD)
    await s.do("LogOut", ended)
    for session in (kept, ended):
        s.refusal("GetMessages", session, queueName=queue, amount=1)
    if s.version >= 2:
        await s.do("Accounts.RenewSession", kept)
        await s.do("Accounts.PutRole", name=s.name("former"), rights=[{"action": "Ack", "allow": [queue]}])
        await s.do("Accounts.DeleteRole", name=s.name("former"))
        await s.do("CreateUser", username=(other := s.name("dora")), password="the first password")
        s.refusal("Accounts.WhoAmI", await s.log_in(other, "the first password"))
        await s.do("Accounts.EndSessions", username=other)
        await s.do("Admin.SetPassword", username=other, password=PASSWORD)
        s.change("Login", username=other, password=PASSWORD)


@since(2)
async def purges_redrives_and_changed_limits(s: Scene) -> None:
    queue = await create_queue(s, "repaired", dead_letters=True)
    await s.client.publish(queue, b"purged")
    await s.do("Queues.PurgeQueue", name=queue, all=True)
    await s.client.publish(queue, b"redriven")
    await s.settle(queue, "rejected")
    await s.do("Queues.RedriveMessages", name=f"{queue}-dlq", count=1)
    await s.do("Queues.UpdateQueue", name=queue, limits={"messages": 77, "bytes": 7_777})
    await s.do("Queues.SetQueueAccess", name=queue, access={"consumers": [ADMIN]})
    if s.version >= 3:
        await s.do("Queues.ConfigureQueue", name=queue, options={"message_ttl_ms": 9 * DAY_MS})
    s.deliver(queue)


@since(3)
async def changed_exchanges_and_released_owners(s: Scene) -> None:
    queue, kept, gone = await s.declare("unbound"), s.name("x-changed"), s.name("x-deleted")
    for exchange in (kept, gone):
        await s.do("Exchanges.CreateExchange", name=exchange, kind="EXCHANGE_KIND_FANOUT")
        await s.do("Exchanges.Bind", exchange=exchange, queue=queue)
    await s.do("Exchanges.UpdateExchange", name=kept, alternate="amq.fanout")
    await s.do("Exchanges.Unbind", exchange=kept, queue=queue)
    await s.do("Exchanges.DeleteExchange", name=gone)
    s.read("Exchanges.ListBindings", queue=queue)
    owner, released = {"name": "a controller"}, await s.declare("released")
    await s.do("Queues.SetQueueOwner", name=released, owner=owner)
    await s.do("Queues.DeleteOwnedQueue", name=released, expected_owner=owner["name"])
    await s.do("Accounts.ApplyUser", username=released, owner=owner, password=PASSWORD, password_version="1")
    await s.do("Accounts.ReleaseUser", username=released, expected_owner=owner["name"])
    s.refusal("Queues.GetQueue", name=released)
    s.read("Accounts.ListUsers", prefix=released)


@since(4)
async def keys_of_messages_that_predate_their_dead_letter_exchange(s: Scene) -> None:
    queue, dead, exchange = await s.declare("predating"), await s.declare("predating-dead"), s.name("x-later")
    await s.do("Exchanges.CreateExchange", name=exchange, kind="EXCHANGE_KIND_TOPIC")
    await s.do("Exchanges.Bind", exchange=exchange, routing_key=queue, queue=dead)
    for body in ("routed by its key", "stays"):
        await s.publish(queue, body)
    await s.do("Queues.ConfigureQueue", name=queue, options={"dead_letter_exchange": exchange})
    await s.settle(queue, "rejected")
    await wait_for_messages(s, dead, 1)
    s.deliver(queue)
    s.deliver(dead)


@since(4)
async def deleted_virtual_hosts_and_policies(s: Scene) -> None:
    await s.do("Vhosts.PutVhost", name=s.name("former"))
    await s.do("Vhosts.DeleteVhost", name=s.name("former"))
    policy = {"name": s.name("former"), "pattern": "^nothing$", "definition": '{"max-length": 1}'}
    if s.version >= 6:
        await s.do("Vhosts.ApplyChanges", changes=[{"put_policy": {"policy": policy}}])
    else:
        await s.do("Vhosts.PutPolicy", policy=policy)
    await s.do("Vhosts.DeletePolicy", name=policy["name"])
    s.read("Vhosts.ListPolicies")


@since(5)
async def sessions_of_identities(s: Scene) -> None:
    queue, user = await s.declare("by-token"), s.name("bound")
    await s.do("Accounts.CreateUser", username=user, password=PASSWORD, roles=["ROOT"])
    await s.do("Accounts.SetIdentities", username=user, identities=[{"issuer": s.issuer.url, "subject": user}])
    for subject in (user, s.name("with-scopes")):
        session = await s.log_in(subject, s.issuer.token(DAY_MS / 1_000, sub=subject))
        s.change("SubmitMessage", session, routingKey=queue, data=f"of {subject}")
    s.deliver(queue)


@since(5)
async def changed_readers_replays_and_lowered_retention(s: Scene) -> None:
    target = await s.declare("replayed")
    for name in map(s.name, ("trimmed", "in-grace")):
        definition = {"type": "stream", "options": {"retention_ms": 30 * DAY_MS}}
        await s.do("Queues.DefineQueue", name=name, routing_keys=[name], definition=definition)
        await s.publish(name, f"an event of {name}")
        await s.do("Queues.ConfigureQueue", name=name, options={"retention_ms": 20 * DAY_MS})
    name = s.name("trimmed")
    for reader in ("reset", "deleted"):
        await s.do("Messaging.FetchMessages", queue=name, stream={"reader": reader, "start": "first"})
    await s.do("Queues.ResetReader", name=name, reader="reset", start="next")
    await s.do("Queues.DeleteReader", name=name, reader="deleted")
    await s.do("Queues.ReplayStream", name=name, target=target, start="first")
    if s.version >= 6:
        await s.do("Queues.TrimStream", name=name)
    s.show(name)
    s.read("Queues.ListReaders", name=name)
    s.deliver(target)


@since(8)
async def changed_jobs(s: Scene) -> None:
    queue = await s.declare("changed-jobs")
    await s.do("Queues.ConfigureQueue", name=queue, dead_letters=True)
    keys = ("cancelled", "freed", "run-early", "rescheduled")
    for key in keys:
        await s.publish(queue, key, unique_key=key, unique_until="ack", delay_ms=2 * DAY_MS)
    *_, early, rescheduled = (each.id for each in (await s.do("Queues.PeekMessages", name=queue)).messages)
    await s.do("Queues.CancelByKey", name=queue, unique_key="cancelled")
    await s.do("Queues.FreeKey", name=queue, unique_key="freed")
    await s.do("Queues.RunMatching", name=queue, ids=[early])
    if s.version >= 9:
        await s.do("Queues.RescheduleMessages", name=queue, ids=[rescheduled], delay_ms=5 * DAY_MS)
    await s.publish(queue, "keeps its key for a time", unique_key="timed", unique_until="none", unique_for_ms=DAY_MS)
    for key in (*keys, "timed"):
        s.change("Messaging.PublishMessage", routing_key=queue, body="again", unique_key=key, unique_until="ack")
    s.deliver(queue)


@since(9)
async def suspects(s: Scene) -> None:
    queue = await s.declare("suspected", dead_letters=True, max_attempts=9)
    for body in ("acked", "suspected", "suspected too"):
        await s.publish(queue, body)
    for _ in range(2):  # The first loss restricts nothing.
        async with s.consuming(queue, 3):
            pass
    await s.settle(queue, "done")
    s.show(queue)


@since(9)
async def schedule_claims(s: Scene) -> None:
    queue, now_ms = await s.declare("claimed"), time.time_ns() // 1_000_000
    claim = {"x-sybline-scheduler": "beat-1", "x-sybline-due": "0", "x-sybline-claim": str(now_ms - 1_000)}
    claim |= {"x-sybline-next": str(now_ms + DAY_MS), "x-sybline-job": "shop.report"}
    for name in ("open", "missed"):
        await s.publish(queue, "", {"x-sybline-schedule": name, **claim})
    await s.publish(queue, "", {"x-sybline-schedule": "missed", "x-sybline-outcome": "missed", **claim})
    s.read("Queues.ListSchedules", name=queue)


@since(11)
async def producers_that_share_a_page(s: Scene) -> None:
    queue = await s.declare("produced")
    for number in range(4):
        request = frame(1, b"of one of many producers", key=queue)
        request.producer = f"{queue}-{number}".encode()
        assert not (await publish_frame(s.client, request)).refusals
    s.deliver(queue)


@since(11)
async def job_endings(s: Scene) -> None:
    queue = await s.declare("ended", dead_letters=True, rate_limit=2, rate_period_ms=30 * DAY_MS, rate_burst=2)
    await s.do("Queues.ConfigureQueue", name=queue, job_defaults=True)  # Only such a queue has orphans.
    for number in range(4):
        await s.publish(queue, "[]", {"task": "shop.charge", "id": f"job-{number}"})
    await s.settle(queue, "done", marked="unstarted_ids")
    await s.settle(queue, "rejected", marked="unstored_ids")
    await s.do("Queues.ClaimOrphan", name=queue, released_id=(await s.do("Queues.ClaimOrphan", name=queue)).id)
    s.deliver(queue)  # The first job has returned its token, so one more is delivered.
    s.show(f"{queue}-dlq")
