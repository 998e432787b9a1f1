"""Compares each filtered operation with a plain loop over all messages, while the queue changes between its calls.

The loop takes the states from an unfiltered peek, and everything else from what the test has published. A scan is no
snapshot, so it must cover the messages that matched all along, and may cover those that matched at some time.
"""

import json
import random
from collections import Counter
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Any

from sybline.v1 import messaging_pb2, mq_pb2
from sybline.v1 import queues_pb2 as pb
from sybline.v1.messaging_pb2_grpc import MessagingStub
from sybline.v1.queues_pb2_grpc import QueuesStub
from tests.support.amqp import Channel
from tests.support.client import Client
from tests.support.waiting import HANG_S

GROUPS, NAMES, ERRORS = ("", "acme", "zürich"), ("crm.sync", "crm.sync2", "shop.mail"), ("", "KeyError", "Timeout: db")
STATES = {
    pb.MESSAGE_STATE_READY: "ready",
    pb.MESSAGE_STATE_LEASED: "unacked",
    pb.MESSAGE_STATE_DELAYED: "delayed",
    pb.MESSAGE_STATE_WAITING: "parked",
    pb.MESSAGE_STATE_SCHEDULED: "scheduled",
    pb.MESSAGE_STATE_BLOCKED: "blocked",
}
METHODS = ("FindMessages", "CountMessages", "RedriveMatching", "PurgeMatching")
REDRIVABLE = {pb.MESSAGE_STATE_READY, pb.MESSAGE_STATE_BLOCKED}
Snapshot = dict[int, pb.StoredMessage]  # By id.


async def call_as(client: Client, method: str, /, **fields: Any) -> Any:
    """Call a method of Queues."""
    request = getattr(pb, f"{method}Request")(**fields)
    return await getattr(QueuesStub(client.channel), method)(request, metadata=client.metadata, timeout=HANG_S)


@dataclass
class Job:
    """What the test knows of a message."""

    name: str
    id: str
    group: str
    headers: dict[str, str] = field(default_factory=dict)
    error: str = ""


class Comparison:
    """Random traffic on one queue and its dead-letter queue, and random filtered operations on both."""

    def __init__(
        self, seed: int, client: Client, disrupt: Callable[["Comparison"], Awaitable[None]], amqp: Channel | None = None
    ) -> None:
        """`disrupt` runs between the calls of a scan. It may replace `client`."""
        self.rng, self.client, self.queue = random.Random(seed), client, f"jobs-{seed}"
        self.seen = Counter[str]()  # What has been covered.
        self._disrupt, self._amqp = disrupt, amqp
        self._jobs: dict[bytes, Job] = {}  # By body.
        self._held: list[tuple[bytes, bytes]] = []

    async def run(self, operations: int) -> None:
        rng = self.rng
        options = {"max_attempts": 2, "max_priority": rng.choice((0, 3)), "group_max_unacked": rng.choice((0, 2))}
        options["retry_delay_ms"] = rng.choice((0, 1_500))
        await call_as(self.client, "DeclareQueue", name=self.queue, options=options, dead_letters=True)
        await call_as(self.client, "ConfigureQueue", name=f"{self.queue}-dlq", options={"max_messages": 15})
        for _ in range(8):
            await self._make_traffic()
        for number in range(operations):
            for _ in range(2):
                await self._make_traffic()
            await self._compare(METHODS[number % len(METHODS)])

    # --- traffic ---
    async def _make_traffic(self) -> None:
        rng = self.rng
        for _ in range(rng.randrange(6) if len(self._jobs) < 900 else 0):  # One peek shows all.
            await self._publish()
        if self._amqp is not None:
            await self._amqp.call("basic.qos")  # It waits for the publishes.
        self._held += await self.client.fetch(self.queue, rng.randint(1, 5))
        rng.shuffle(self._held)
        leased = {each.body for each in (await self._peek(self.queue)).values() if each.session}
        self._held = list({body: (id_, body) for id_, body in self._held if body in leased}.values())
        while len(self._held) > rng.randrange(6):
            id_, body = self._held.pop()
            if rng.random() < 0.2:
                await self.client.ack(self.queue, id_)
                continue
            error = rng.choice(ERRORS)
            await self.client.call("Nack", mq_pb2.AckUpdate(queueName=self.queue, id=id_), more=(("syb-error", error),))
            self._jobs[body].error = error or self._jobs[body].error

    async def _publish(self) -> None:
        rng = self.rng
        job = Job(rng.choice(NAMES), f"id-{len(self._jobs)}", rng.choice(GROUPS))
        fields: dict[str, Any] = {"number": len(self._jobs), "note": "needle" * rng.randrange(3)}
        if rng.random() < 0.3:
            fields |= {"actor_name": job.name, "message_id": job.id}
        else:
            job.headers = {"decoy": f"\x04task {rng.choice(NAMES)}", "task": job.name, "id": job.id}
        if rng.random() < 0.5:
            job.headers["region"] = rng.choice(("eu", "needle"))
        body, priority = json.dumps(fields).encode(), rng.randrange(3)
        delay_ms, ttl_ms = rng.choice((0, 0, 1_000, 4_000)), rng.choice((0, 0, 0, 2_000))
        self._jobs[body] = job
        if self._amqp is not None and rng.random() < 0.5:
            headers = {"nested": {"task": "other"}, **job.headers, "x-delay": delay_ms}
            headers |= {"x-sybline-group": job.group} if job.group else {}
            self._amqp.publish(self.queue, body, headers=headers, priority=priority)
            return
        options = {"delay_ms": delay_ms, "ttl_ms": ttl_ms, "priority": priority, "group": job.group}
        request = messaging_pb2.PublishMessageRequest(
            routing_key=self.queue, body=body, headers={"texts": job.headers}, **options
        )
        await MessagingStub(self.client.channel).PublishMessage(request, metadata=self.client.metadata, timeout=HANG_S)

    async def _peek(self, name: str) -> Snapshot:
        response = await call_as(self.client, "PeekMessages", name=name, page_size=1_000)
        assert not response.next
        return {each.id: each for each in response.messages}

    # --- the plain loop ---
    def _choose_filter(self, states: list[int]) -> dict[str, Any]:
        rng = self.rng
        conditions = {
            "group": rng.choice(GROUPS[1:]),
            "headers": rng.choice(({"task": rng.choice(NAMES)}, {"region": "eu"})),
            "states": rng.sample(states, rng.randint(1, 2)),
            "reason": rng.choice(("expired", "delivery_limit")),
            "contains": rng.choice(("needle", "Timeout", ".sync2")),
            "job": rng.choice(NAMES),
            "job_id": f"id-{rng.randrange(len(self._jobs) + 1)}",
            "error": rng.choice(("Error", "db")),
        }
        return dict(rng.sample(sorted(conditions.items()), rng.choice((1, 1, 1, 2))))

    def _matches(self, message: pb.StoredMessage, wanted: dict[str, Any]) -> bool:
        job = self._jobs[message.body]
        tests: dict[str, Callable[[Any], bool]] = {
            "group": job.group.__eq__,
            "headers": lambda headers: headers.items() <= job.headers.items(),
            "states": lambda states: message.state in states,
            "reason": message.dead_letter.reason.__eq__,
            "contains": lambda text: any(
                text in each for each in (message.body.decode(), job.error, *job.headers.values())
            ),
            "job": job.name.__eq__,
            "job_id": job.id.__eq__,
            "error": job.error.__contains__,
        }
        return all(tests[name](value) for name, value in wanted.items())

    def _value(self, message: pb.StoredMessage, by: str) -> str:
        job = self._jobs[message.body]
        values = {"group": job.group, "job": job.name, "error": job.error, "state": STATES[message.state]}
        return (values | {"reason": message.dead_letter.reason, "header:task": job.headers.get("task", "")})[by]

    async def _compare(self, method: str) -> None:
        rng, is_redrive = self.rng, method == "RedriveMatching"
        name = f"{self.queue}-dlq" if is_redrive or rng.random() < 0.2 else self.queue
        wanted = self._choose_filter(sorted(REDRIVABLE if is_redrive else STATES))
        by = rng.choice(("group", "job", "error", "state", "reason", "header:task"))
        fields = {
            "FindMessages": {"page_size": rng.randint(1, 6)},
            "CountMessages": {"by": [by]},
            "PurgeMatching": {"leased": rng.random() < 0.5},
            "RedriveMatching": {"count": rng.randint(1, 4)},
        }[method]
        is_quiet = rng.random() < 0.3
        is_started, always, ever = False, set[tuple[int, str]](), set[tuple[int, str]]()
        results, scheduled = list[tuple[int, str]](), set[int]()

        async def observe() -> Snapshot:
            nonlocal is_started, always
            snapshot = await self._peek(name)
            spared = pb.MESSAGE_STATE_LEASED if fields.get("leased") is False else None
            matching = {
                (id_, self._value(each, by) if method == "CountMessages" else "")
                for id_, each in snapshot.items()
                if self._matches(each, wanted) and each.state != spared
            }
            always = always & matching if is_started else matching
            if method == "PurgeMatching" and "states" in wanted:  # It may spare those that become due.
                due = {id_ for id_ in scheduled & snapshot.keys() if snapshot[id_].state != pb.MESSAGE_STATE_SCHEDULED}
                always = always - {(id_, "") for id_ in due}
                scheduled.update(id_ for id_, each in snapshot.items() if each.state == pb.MESSAGE_STATE_SCHEDULED)
            ever.update(matching)
            is_started = True
            return snapshot

        await observe()
        cursor = (await call_as(self.client, "FindMessages", name=name, page_size=1)).progress.first_cursor
        early = set(await observe())
        is_first = True
        while cursor:
            if not is_quiet and (is_first or rng.random() < 0.5):
                await self._make_traffic()
                await self._disrupt(self)
            before = await observe()
            response = await call_as(self.client, method, name=name, filter=wanted, cursor=cursor, **fields)
            results += await self._read_results(response, name, before)
            await observe()
            cursor = response.progress.cursor
            assert response.progress.complete != bool(cursor)
            self.seen["continued"] += not is_first
            is_first = False
        self._judge(method, results, always, {each for each in ever if each[0] in early}, (name, wanted, fields))

    async def _read_results(self, response: Any, name: str, before: Snapshot) -> list[tuple[int, str]]:
        """Return the id, or else the counted value, of each message that a call has covered."""
        if isinstance(response, pb.CountMessagesResponse):
            values = [(0, each.value) for each in response.tallies[0].values for _ in range(each.messages)]
            assert len(values) == response.matched
            return values
        if isinstance(response, pb.FindMessagesResponse):
            for each in response.messages:
                job = self._jobs[each.body]
                assert (each.job, each.job_id, each.group, each.error) == (job.name, job.id, job.group, job.error)
                self.seen[STATES[each.state]] += 1
            return [(each.id, "") for each in response.messages]
        is_purge = isinstance(response, pb.PurgeMatchingResponse)
        gone = before.keys() - (await self._peek(name)).keys()
        if name == self.queue:  # A message can expire at any time, so look where it goes after where it came from.
            gone -= (await self._peek(f"{name}-dlq")).keys()
        assert len(gone) == (response.purged if is_purge else response.moved)
        if not is_purge:
            assert gone <= (await self._peek(self.queue)).keys()
            for id_ in gone:
                self._jobs[before[id_].body].error = ""
        return [(id_, "") for id_ in gone]

    def _judge(
        self, method: str, results: list[tuple[int, str]], must: set[Any], may: set[Any], context: object
    ) -> None:
        self.seen[method] += len(results)
        if method == "CountMessages":
            least, counted, most = (Counter(value for _, value in each) for each in (must, results, may))
            assert least <= counted <= most, context
            assert len(results) <= len({id_ for id_, _ in may}), context
        else:
            assert len(set(results)) == len(results), context
            assert must <= set(results) <= may, context
