"""Applies definitions files to a member in memory."""

import contextlib
from collections.abc import AsyncIterator
from typing import Any

from sybline.auth.tokens import hash_token, new_consumer_id
from sybline.definitions.file import parse_text
from sybline.definitions.in_process_client import InProcessClient
from sybline.definitions.model import Definitions
from sybline.definitions.planning import plan_changes
from sybline.definitions.rules import check_rules
from sybline.state_machine import versions
from sybline.state_machine.commands import OpenSession
from sybline.v1 import mq_pb2
from sybline.v1 import queues_pb2 as pb
from tests.support.api_server import Api, serving_api

Step = tuple[str, Any]


def outlive(name: str) -> list[Step]:
    """Delete a queue while there is a message in its dead-letter queue."""
    return [
        ("Queues.BindQueue", pb.BindQueueRequest(name=f"{name}-dlq", routing_key="in")),
        ("Messages.SubmitMessage", mq_pb2.MessageInfo(routingKey="in", data=b"x")),
        ("Queues.UnbindQueue", pb.UnbindQueueRequest(name=f"{name}-dlq", routing_key="in")),
        ("Queues.DeleteQueue", pb.DeleteQueueRequest(name=name)),
    ]


def log_in(api: Api, name: str) -> InProcessClient:
    client = InProcessClient(api.server.dispatch, source="test")
    epoch = api.log.machine.credential(name).epoch
    api.log.apply(OpenSession(name, epoch, hash_token(client.token), new_consumer_id(), 10**9))
    return client


@contextlib.asynccontextmanager
async def cluster(version: int = versions.KNOWN) -> AsyncIterator[Api]:
    async with serving_api(reflection=False, version=version) as api:
        await api.add_user("mover", "ROOT")
        yield api


def read(text: str) -> Definitions:
    wanted = parse_text("file", text.encode(), str.encode)
    check_rules("file", wanted)
    return wanted


async def apply(client: InProcessClient, text: str, *, delete: bool = False) -> list[str]:
    plan = await plan_changes(client.call, read(text), delete=delete)
    for change in plan.calls:
        await client.call(change.method, change.request, vhost=change.vhost)
    return [change.text for change in plan.changes]
