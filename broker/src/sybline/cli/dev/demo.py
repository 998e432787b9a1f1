"""A failover demo on a running cluster: publish, kill the leader, and consume every message.

It uses the unary gRPC API, where each call goes to a chosen member and an empty response means an empty queue. It
leaves one message in the queue, and the next run shows that the message is still there.
"""

import asyncio
import secrets
from collections.abc import Callable
from typing import Any, Final

from sybline.cli.dev.processes import MEMBERS_TO_LOSE_ONE, MemberSupervisor
from sybline.client.connections.access import Access, Certificates
from sybline.client.connections.connection import IDEMPOTENCY_KEY, REPEATED, Connection
from sybline.client.declarations import build_declaration
from sybline.client.errors import BrokerError
from sybline.queue_options import QueueOptions
from sybline.v1 import admin_pb2, mq_pb2

QUEUE: Final = "sybline-dev-demo"  # only for the demo, because the demo consumes every message in it
MESSAGES: Final = 5
STEP_S: Final = 20.0
CALL_S: Final = 5.0

Say = Callable[[str], None]


class DemoFailed(Exception):
    """The demo failed; the text says why."""


class DemoRejected(DemoFailed):
    """The demo ended before any member was stopped, for example because the password was changed."""


async def run_demo(fleet: MemberSupervisor, username: str, password: str, *, say: Say) -> None:
    """Run the demo.

    Raises:
        DemoRejected: the cluster does not let the demo begin.
        DemoFailed: a step took too long, or a message was missing.
        MemberExited: a member ended that the demo had not killed.
    """
    plans = [member.plan for member in fleet.members.values()]
    tls = None if plans[0].ca_path is None else Certificates(plans[0].ca_path.read_bytes())
    access = Access(tuple(plan.grpc_address for plan in plans), username, password, tls=tls)
    connection = Connection(access, timeout_s=STEP_S, call_s=CALL_S)
    demo = _Demo(fleet, connection, say)
    try:
        try:
            leader, bodies = await demo.publish_initial_messages(username)
        except BrokerError as error:
            raise DemoRejected(f"the cluster rejected a request: {error}") from error
        await demo.fail_over(leader, bodies)
    except BrokerError as error:
        raise DemoFailed(f"the demo failed: {error}") from error
    finally:
        await connection.close()


class _Demo:
    def __init__(self, fleet: MemberSupervisor, connection: Connection, say: Say) -> None:
        self._fleet = fleet
        self._connection = connection
        self._say = say

    async def publish_initial_messages(self, username: str) -> tuple[int, list[bytes]]:
        """Publish the first messages, and return the leader and the message bodies."""
        leader = await self._find_leader()
        self._say(f"demo: logged in as {username}; member {leader} is the leader")
        queue = build_declaration(QUEUE, [QUEUE], QueueOptions(max_messages=1000, max_attempts=3), dead_letters=True)
        await self._call(leader, "Queues.DefineQueue", queue)
        left = await self._consume(leader)
        self._say(f"demo: declared queue {QUEUE}; waiting from the last run: {_format_message_count(len(left))}")
        run = secrets.token_hex(4)
        bodies = [f"message {n} of run {run}".encode() for n in range(1, MESSAGES + 2)]
        for body in bodies[:-1]:
            await self._publish(leader, body)
        self._say(f"demo: published {_format_message_count(MESSAGES)}; a confirm means fsynced on a majority")
        return leader, bodies

    async def fail_over(self, leader: int, bodies: list[bytes]) -> None:
        """Kill the leader, publish one more message, and verify that every message is delivered."""
        others = [number for number in self._fleet.members if number != leader]
        await self._fleet.kill(leader)
        self._say(f"demo: killed member {leader} (kill -9)")
        began_s = asyncio.get_running_loop().time()
        has_majority = len(self._fleet.members) >= MEMBERS_TO_LOSE_ONE
        if not has_majority:
            others = [leader, *others]
            await self._restart(leader)
        await self._publish(others[0], bodies[-1])
        gap_s = asyncio.get_running_loop().time() - began_s
        self._say(f"demo: published one more through member {others[0]}, confirmed {gap_s:.2f} s later")
        found = await self._consume(others[-1])
        missing = len(set(bodies) - set(found))
        if missing:
            raise DemoFailed(f"{_format_message_count(missing)} of {len(bodies)} not delivered")
        self._say(f"demo: member {others[-1]} delivered all {len(bodies)}, acked; nothing is lost")
        if has_majority:
            await self._restart(leader)
        await self._publish(leader, b"left waiting for the next run")
        self._say("demo: one message is left waiting; the next run will find it")

    async def _restart(self, member: int) -> None:
        await self._fleet.start(member)
        await self._fleet.wait_ready(member)
        self._say(f"demo: member {member} is back, pid {self._fleet.members[member].pid}")

    async def _find_leader(self) -> int:
        """Return the leader's ID, after checking that this command started all members.

        If a member that was started elsewhere is down, killing the leader could lose the quorum.

        Raises:
            DemoRejected: the cluster has members that this command did not start.
        """
        response = await self._connection.call("ListMembers", admin_pb2.ListMembersRequest())
        members = {member.id for member in response.membership.configuration.members}
        if others := members - self._fleet.members.keys():
            raise DemoRejected(f"the cluster has members that were not started by this `sybline dev`: {sorted(others)}")
        leader: int = response.membership.leader
        return leader

    async def _publish(self, member: int, body: bytes) -> None:
        """Publish under one idempotency key, so that a retry does not store the message twice."""
        message = mq_pb2.MessageInfo(routingKey=QUEUE, data=body)
        await self._call(member, "SubmitMessage", message, (IDEMPOTENCY_KEY, secrets.token_hex(16)))

    async def _consume(self, member: int) -> list[bytes]:
        """Fetch and ack until nothing is ready; return the bodies."""
        bodies: list[bytes] = []
        request = mq_pb2.RequestMessageData(queueName=QUEUE, amount=100)
        while messages := (await self._call(member, "GetMessages", request, REPEATED)).messages:
            bodies += (message.data for message in messages)
            done = mq_pb2.BatchAckUpdate(queueName=QUEUE, id=[message.id for message in messages])
            await self._call(member, "BatchAck", done)
        return bodies

    async def _call(self, member: int, method: str, request: Any, *more: tuple[str, str]) -> Any:
        address = self._fleet.members[member].plan.grpc_address
        return await self._connection.call(method, request, more=more, at=address)


def _format_message_count(messages: int) -> str:
    return f"{messages} message" + ("" if messages == 1 else "s")
