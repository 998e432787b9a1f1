"""For any state that administrators can reach, export and apply give the same queues, limits and access decisions."""

import asyncio
import contextlib
from itertools import product
from typing import Any

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st
from structlog.testing import capture_logs

from sybline.cli.output import CommandResult, format_result
from sybline.definitions.file import parse_text
from sybline.definitions.model import Definitions
from sybline.definitions.planning import fetch_definitions, plan_changes
from sybline.service.errors import CallError
from sybline.state_machine.permissions.actions import ADMIN_ACTIONS, KEY_ACTIONS, QUEUE_ACTIONS
from sybline.state_machine.permissions.questions import AccessQuery
from sybline.v1 import accounts_pb2 as accounts
from sybline.v1 import admin_pb2
from sybline.v1 import queues_pb2 as pb
from tests.support.api_server import Api
from tests.support.cluster import ADMIN
from tests.support.definitions import Step, cluster, log_in, outlive

NAMES = ["no", "010", "a\u2028\u202e🔥"]
QUEUES = [*NAMES, "no-dlq", "010-dlq"]
KEYS = ["null", "12:30", "<<"]
USERS = ["on", "~"]
ROLES = ["1e3", "a: b"]
FIRST_STEPS: list[Step] = [
    *(
        ("Accounts.PutRole", accounts.PutRoleRequest(name=name, rights=[{"action": "Ack", "allow": "*"}]))
        for name in ROLES
    ),
    *(
        ("Accounts.CreateUser", accounts.CreateUserRequest(username=name, password="x", roles=["CONSUMER", "PRODUCER"]))
        for name in USERS
    ),
    ("Queues.CreateQueue", pb.CreateQueueRequest(name="no", routing_keys=["null"], dead_letters=True)),
]


def step(method: str, request: Any, **fields: Any) -> st.SearchStrategy[list[Step]]:
    return st.builds(request, **fields).map(lambda built: [(method, built)])


def some(*values: str, least: int = 0) -> st.SearchStrategy[list[str]]:
    return st.lists(st.sampled_from(values), min_size=least, max_size=2, unique=True)


queue, key, user = map(st.sampled_from, (QUEUES, KEYS, USERS))
role = st.sampled_from([*ROLES, "DENY", "CONSUMER", "ROOT"])
entries = some(*USERS, *(f"role:{name}" for name in ROLES))
limits = st.builds(
    pb.QueueLimits,
    messages=st.sampled_from([0, 1, (1 << 32) - 1]),
    bytes=st.sampled_from([0, 9, (1 << 63) - 1]),
    deliveries=st.sampled_from([None, 1, (1 << 32) - 1]),
)
rights = st.builds(
    accounts.Right,
    action=st.sampled_from(["GetMessages", "SubmitMessage", "PeekQueue", "CreateQueue"]),
    allow=some("*", "no*", *NAMES),
    deny=some("*", "no-dlq", *KEYS),
)
STEPS = st.one_of(
    step(
        "Queues.CreateQueue",
        pb.CreateQueueRequest,
        name=queue,
        routing_keys=some(*KEYS, least=1),
        limits=st.none() | limits,
        dead_letters=st.booleans(),
    ),
    step(
        "Queues.SetQueueAccess",
        pb.SetQueueAccessRequest,
        name=queue,
        access=st.builds(pb.QueueAccess, producers=entries, consumers=entries),
    ),
    step("Queues.UpdateQueue", pb.UpdateQueueRequest, name=queue, limits=limits),
    step("Queues.DeleteQueue", pb.DeleteQueueRequest, name=queue),
    step("Queues.BindQueue", pb.BindQueueRequest, name=queue, routing_key=key),
    step("Queues.UnbindQueue", pb.UnbindQueueRequest, name=queue, routing_key=key),
    st.sampled_from(NAMES[:2]).map(outlive),
    step("Accounts.DeleteUser", accounts.DeleteUserRequest, username=user),
    step("Accounts.CreateUser", accounts.CreateUserRequest, username=user, password=st.just("x")),
    step("Accounts.AssignRole", accounts.AssignRoleRequest, username=user | st.just(ADMIN), role=role),
    step("Accounts.UnassignRole", accounts.UnassignRoleRequest, username=user | st.just(ADMIN), role=role),
    step("Accounts.PutRole", accounts.PutRoleRequest, name=st.sampled_from(ROLES), rights=st.lists(rights, max_size=2)),
    step("Accounts.DeleteRole", accounts.DeleteRoleRequest, name=st.sampled_from(ROLES)),
    step(
        "UpdateSettings",
        admin_pb2.UpdateSettingsRequest,
        values=st.dictionaries(st.sampled_from(["queues.bytes", "queues.deliveries", "queues.messages"]), st.just("7")),
    ),
)


def describe(api: Api, *, orphans: set[str]) -> object:
    """Return the state as the state machine has it, without any code of the export."""
    machine = api.log.machine
    queues = {}
    for name in machine.vhost(0).queue_names():
        stats = machine.queue(name)
        keys = () if name in orphans else sorted(stats.keys)
        queues[name] = (keys, stats.size, stats.max_bytes, stats.retry_limit, stats.dead_letters, stats.source)
    questions = [*product(QUEUE_ACTIONS, QUEUES), *product(KEY_ACTIONS, KEYS), *product(ADMIN_ACTIONS, [""])]
    allowed = {
        (name, action, entity)
        for name, (action, entity) in product(machine.user_names(), questions)
        if machine.vhost(0).may(name, AccessQuery(action, entity))
    }
    return queues, allowed, {*machine.user_names()}


async def export(api: Api, output: str) -> Definitions:
    content = (await fetch_definitions(log_in(api, "mover").call, password_hashes=True)).as_content()
    return parse_text("export", format_result(CommandResult(content, ""), output).encode(), bytes)


async def move(steps: list[Step], output: str) -> None:
    async with cluster() as old, cluster() as new:
        mover = log_in(old, "mover")
        for method, request in (*FIRST_STEPS, *steps):
            with contextlib.suppress(CallError):  # what is rejected is not reachable
                await mover.call(method, request)
        wanted = await export(old, output)
        assert (await plan_changes(mover.call, wanted, delete=True)).changes == []

        mover = log_in(new, "mover")
        for change in (await plan_changes(mover.call, wanted, delete=False)).changes:
            await mover.call(change.method, change.request)
        assert (await plan_changes(mover.call, wanted, delete=True)).changes == []
        # A new queue needs a routing key, so one that had none gets its name.
        orphans = {name for name, each in wanted.queues.items() if each.get("routing_keys") == []}
        assert describe(new, orphans=orphans) == describe(old, orphans=orphans)


@pytest.mark.slow
@settings(max_examples=max(60, settings().max_examples // 2))
@given(st.lists(STEPS, min_size=6, max_size=25), st.sampled_from(["yaml", "json"]))
@example(
    [
        [("Queues.SetQueueAccess", pb.SetQueueAccessRequest(name="no-dlq", access={"consumers": ["on"]}))],
        [("Accounts.DeleteUser", accounts.DeleteUserRequest(username="on"))],
        outlive("no"),
    ],
    "yaml",
)
def test_export_and_apply_reproduce_queues_limits_and_access_in_another_cluster(
    steps: list[list[Step]], output: str
) -> None:
    with capture_logs():
        asyncio.run(move([each for group in steps for each in group], output))


async def test_recreating_a_queue_from_definitions_reuses_its_orphaned_dead_letter_queue() -> None:
    async with cluster() as api:
        mover = log_in(api, "mover")
        for method, request in (*FIRST_STEPS, *outlive("no")):
            await mover.call(method, request)
        plan = await plan_changes(mover.call, parse_text("", b"queues: {no: {dead_letters: true}}", bytes), delete=True)
        assert [change.text for change in plan.changes] == ["create queue no"]


async def test_change_that_revokes_the_callers_own_permissions_is_planned_last() -> None:
    async with cluster() as api:
        for roles in ("[ROOT, DENY]", "[CONSUMER]"):
            file = f"users: {{{ADMIN}: {{roles: {roles}}}}}\nqueues: {{a: , b: }}"
            plan = await plan_changes(log_in(api, ADMIN).call, parse_text("", file.encode(), bytes), delete=False)
            assert plan.changes[-1].text in (f"disable user {ADMIN}", f"take the role ROOT from user {ADMIN}")
