"""Which changes of a file are in flight together, and what a failure among them leaves."""

import asyncio

from sybline.definitions.batches import plan_calls
from sybline.definitions.changes import diff_definitions
from sybline.definitions.execution import CHANGES_AT_ONCE, Failure, make_changes
from sybline.definitions.file import parse_text
from sybline.definitions.model import Change, Definitions


async def apply(text: str, failing: str = "") -> tuple[list[list[str]], Failure | None]:
    """Apply a file to an empty cluster. Return the changes that were in flight together, and the failure."""
    empty, wanted = Definitions({}, {}, {}, {}), parse_text("file.yaml", text.encode(), lambda _: b"")
    flights: list[list[str]] = []
    running = 0

    async def make(change: Change) -> None:
        nonlocal running
        if not running:
            flights.append([])
        flights[-1].append(change.action)
        running += 1
        await asyncio.sleep(0)
        running -= 1
        if change.action == failing:
            raise LookupError

    calls = await plan_calls(empty, diff_definitions(empty, wanted, delete=False, caller="root").changes)
    return flights, await make_changes(make, calls, LookupError)


def file_with(queues: int) -> str:
    names = [f"q{number}" for number in range(queues)]
    bindings = ", ".join(f"{{queue: {each}, routing_key: {each}}}" for each in names)
    return f"queues: {{{', '.join(names)}}}\nexchanges: {{events: {{kind: topic, bindings: [{bindings}]}}}}"


async def test_new_queues_and_then_their_bindings_are_made_together_up_to_a_bound() -> None:
    flights, failure = await apply(file_with(CHANGES_AT_ONCE + 2))
    assert ([len(each) for each in flights], failure) == ([1, CHANGES_AT_ONCE, 2, CHANGES_AT_ONCE, 2], None)


async def test_a_failure_names_its_change_counts_its_neighbours_and_ends_the_plan() -> None:
    flights, failure = await apply(file_with(CHANGES_AT_ONCE + 2), failing="create queue q1")
    assert failure is not None
    assert (len(flights), failure.change.action, failure.made) == (2, "create queue q1", CHANGES_AT_ONCE)


async def test_the_failure_of_another_queue_leaves_no_queue_without_its_access_list() -> None:
    flights, _ = await apply("queues: {a, b, secret: {consumers: [root]}}", failing="create queue a")
    assert flights == [["create queue a", "create queue b"]]
