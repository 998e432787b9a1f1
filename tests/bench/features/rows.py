"""The rows: what is timed, and the answer that it must give."""

import asyncio
import json
import shutil
from collections.abc import Awaitable, Callable
from functools import partial
from operator import itemgetter
from typing import Any, NamedTuple
from unittest import mock

from sybline.client.connections.access import Access
from sybline.v1.queues_pb2 import GetQueueRequest
from sybline_operator.topology.brokers import Brokers
from sybline_operator.topology.resources import KINDS
from tests.bench.features.scene import JOB_QUEUE, SCRATCH, WORK, Inputs, Scene, Site, in_parallel
from tests.bench.finding import NAMES
from tests.support.admin_cli import ask
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, Cluster
from tests.unit.operator.topology_world import World

BODY = "x" * 200
IN_SCRATCH = f"--vhost {SCRATCH}"
# A long search pauses until its user presses the button.
_SHOWS = """text => {
  [...document.querySelectorAll("button")].find((each) => each.textContent === "Search on" && !each.hidden)?.click();
  return document.querySelector("main")?.textContent.includes(text);
}"""


class Feature(NamedTuple):
    """A row. The first word of its name is the interface."""

    name: str
    work: Callable[[Any], Awaitable[Any]]
    expected: Callable[[Inputs], object]
    answer: Callable[[Any], object] = lambda result: result  # Takes the result of `work`, and is not timed.
    prepare: Callable[[Any], Awaitable[Any]] | None = None  # Runs before each run, and is not timed.


# --- preparations ---
async def empty_scratch(site: Site) -> None:
    await site.empty_scratch()


async def work_queue(fate: str, scene: Scene) -> None:
    """Leave one queue in the scratch virtual host, with a batch of jobs of one fate, or with none."""
    await scene.empty_scratch()
    await scene.scratch.create_queue(WORK, max_messages=len(scene.inputs.jobs), **JOB_QUEUE)
    if fate == "waiting":
        await scene.send(scene.inputs.batch, SCRATCH)
    elif fate:
        await scene.add_jobs(scene.scratch, [each._replace(fate=fate) for each in scene.inputs.batch])


async def quorum_queue(site: Site) -> None:
    await site.empty_scratch()
    await site.manage("PUT", f"queues/{SCRATCH}/{WORK}", {"durable": True, "arguments": {"x-queue-type": "quorum"}})
    await site.send(site.inputs.batch, SCRATCH)


async def stream(scene: Scene) -> None:
    await scene.empty_scratch()
    await scene.scratch.create_queue(WORK, queue_type="stream")
    await scene.send(scene.inputs.batch, SCRATCH)


async def definitions_file(scene: Scene) -> None:
    if not (file := scene.directory / "definitions.yaml").exists():
        await scene.empty_scratch()
        await import_definitions(scene)
        file.write_text(await scene.command("definitions export"))
    await scene.empty_scratch()


async def no_backup(scene: Scene) -> None:
    shutil.rmtree(scene.directory / "backups", ignore_errors=True)


async def one_backup(scene: Scene) -> None:
    shutil.rmtree(scene.directory / "restored", ignore_errors=True)
    if not (scene.directory / "backups").exists():
        await back_up(scene)


EMPTY, WAITING, SCHEDULED, FAILED = (partial(work_queue, fate) for fate in ("", "waiting", "scheduled", "failed"))


# --- work ---
def command(line: str) -> Callable[[Scene], Awaitable[Any]]:
    """`{0}` is the inputs. The result is the command's JSON."""
    return lambda scene: scene.json(line.format(scene.inputs))


def page(path: str, text: Callable[[Inputs], str]) -> Callable[[Scene], Awaitable[bool]]:
    """Load a page of the console in a new tab, until it shows a text."""

    async def load(scene: Scene) -> bool:
        async with await scene.browser.new_page() as tab:
            await tab.goto(path.format(scene.inputs))
            while not await tab.evaluate(_SHOWS, text(scene.inputs)):
                await asyncio.sleep(0.03)
        return True

    return load


def get(path: str) -> Callable[[Site], Awaitable[Any]]:
    return lambda site: site.manage("GET", path)


def in_turn(call: Callable[[Any, int], Awaitable[Any]]) -> Callable[[Site], Awaitable[list[Any]]]:
    """Make calls one after another."""

    async def work(site: Site) -> list[Any]:
        return [await call(site, number) for number in range(site.inputs.calls)]

    return work


async def import_definitions(site: Site) -> Any:
    await site.manage("POST", f"definitions/{SCRATCH}", site.inputs.definitions(SCRATCH))
    return await site.manage("GET", f"exchanges/{SCRATCH}/events/bindings/source")


async def apply_definitions(scene: Scene) -> Any:
    await scene.command("definitions apply definitions.yaml --yes")
    return await scene.manage("GET", f"exchanges/{SCRATCH}/events/bindings/source")


async def purge(site: Site) -> Any:
    await site.manage("DELETE", f"queues/{SCRATCH}/{WORK}/contents")
    return await take(site, 0)


async def take(site: Site, _: int) -> Any:
    request = {"count": 1, "ackmode": "ack_requeue_false", "encoding": "auto"}
    return await site.manage("POST", f"queues/{SCRATCH}/{WORK}/get", request)


async def publish(site: Site, _: int) -> Any:
    message = {"routing_key": WORK, "payload": BODY, "payload_encoding": "string", "properties": {"delivery_mode": 2}}
    return (await site.manage("POST", f"exchanges/{SCRATCH}/amq.default/publish", message))["routed"]


async def publish_lines(scene: Scene) -> int:
    await scene.command(f"publish {WORK} {IN_SCRATCH}", stdin=f"{BODY}\n" * scene.inputs.calls)
    return (await scene.scratch.queue_info(WORK)).ready


async def publish_many(scene: Scene) -> int:
    await scene.scratch.publish_many(WORK, [BODY.encode()] * len(scene.inputs.batch))
    return (await scene.scratch.queue_info(WORK)).ready


async def consume(scene: Scene, **options: Any) -> list[str]:
    async with scene.scratch.consume(WORK, **options) as consumer:
        ids = []
        for _ in scene.inputs.batch:
            ids.append((message := await anext(consumer)).headers["id"])
            confirmation = message.ack()
        await confirmation
    return ids


async def list_jobs(scene: Scene) -> int:
    return len([each async for each in scene.broker.jobs(scene.inputs.largest, job_state="waiting")])


async def store_and_get(scene: Scene, number: int) -> bool:
    await scene.scratch.store_result(WORK, f"job-{number}", BODY.encode())
    return (await scene.scratch.wait_for_result(f"job-{number}")).value == BODY.encode()


async def back_up(scene: Scene) -> Any:
    return await scene.json("backup --to backups")


async def restore(scene: Scene) -> int:
    """Restore a member, and ask it for a count."""
    with Cluster(scene.directory / "restored", members=1, settings=scene.environment) as restored:
        await scene.command("restore --from backups --voters=1", **restored[1].environment)
        await restored.start_and_wait()
        found = await ask(restored[1].address, "Queues.GetQueue", GetQueueRequest(name=scene.inputs.largest))
    return int(found.queue.counts.ready)


async def operate(scene: Scene, *, is_first: bool) -> int:
    """Reconcile a queue and a binding for each queue of the inputs, and count the resources that are ready."""
    access = Access((scene.cluster[1].address,), ADMIN, ADMIN_PASSWORD)
    if is_first:
        world = scene.kept = World(mock.Mock())
        world.set_cluster(tenants=[{"namespace": "shop", "prefix": "shop.", "vhost": SCRATCH}])
        world.exchange("events", vhost=SCRATCH, type="topic")
        for name in scene.inputs.queues:
            world.queue(name, vhost=SCRATCH)
            world.binding(name, vhost=SCRATCH, destination=f"shop.{name}", routingKey=f"shop.{name}")
    with mock.patch.object(Brokers, "_read_access", return_value=access):
        await scene.kept.settle()
        await asyncio.to_thread(scene.kept.close)
    resources = [each for each in scene.kept.kube.objects.values() if each.get("kind") in KINDS]
    return sum(each["status"]["conditions"][0]["status"] == "True" for each in resources)


async def operated(scene: Scene) -> None:
    await scene.empty_scratch()
    await operate(scene, is_first=True)


# --- answers ---
def in_batch(inputs: Inputs) -> int:
    return len(inputs.batch)


def summed(field: str, rows: str) -> Callable[[Any], int]:
    return lambda found: sum(int(each.get(field, 0)) for each in found[rows])


def true(_: Inputs) -> bool:
    return True


def count_queues(inputs: Inputs) -> int:
    return len(inputs.queues)


def count_named(listed: list[Any]) -> int:
    return sum(not each["name"].endswith("-dlq") for each in listed)


def in_largest(inputs: Inputs) -> int:
    return len(inputs.in_largest)


def ids_in_batch(inputs: Inputs) -> list[str]:
    return [each.id for each in inputs.batch]


# One line for each row, so that they can be compared.
# fmt: off
# ruff: disable[E501]
FEATURES = (
    Feature("backup: full", back_up, true, lambda found: found["bytes"] > 0, no_backup),
    Feature("backup: unchanged", back_up, true, lambda found: found["uploaded_bytes"] < found["bytes"], one_backup),
    Feature("backup: verify", command("backup verify --from backups"), true, bool, one_backup),
    Feature("backup: restore and start", restore, in_largest, prepare=one_backup),

    Feature("command: whoami", command("whoami"), true, lambda found: ADMIN in json.dumps(found)),
    Feature("command: jobs", lambda s: s.command("jobs"), true, lambda text: "q0000-" in text and "RETRYING" in text),
    Feature("command: jobs as JSON", command("jobs"), lambda i: i.fates["failed"], summed("failed", "queues")),
    Feature("command: jobs list --job-id", command("jobs list --job-id {0.sought.id}"), lambda i: [i.sought.id], lambda found: [each["job_id"] for each in found["jobs"]]),
    Feature("command: jobs list --by job", command("jobs list --by job"), lambda i: len(i.jobs) - i.fates["done"], lambda found: found["matched"]),
    Feature("command: jobs list --state failed", command("jobs list --state failed --all"), lambda i: i.fates["failed"], lambda found: len(found["jobs"])),
    Feature("command: jobs show", command("jobs show {0.sought.id}"), lambda _: "waiting", lambda found: found["state"]),
    Feature("command: jobs figures", command("jobs figures"), true, lambda found: summed("done", "jobs")(found) > 0),
    Feature("command: jobs history", command("jobs history --count 3"), lambda _: 3, lambda found: len(found["runs"])),
    Feature("command: jobs retry", command(f"jobs retry --all --yes {IN_SCRATCH}"), in_batch, itemgetter("changed"), FAILED),
    Feature("command: jobs run-now", command(f"jobs run-now --all --yes {IN_SCRATCH}"), in_batch, itemgetter("changed"), SCHEDULED),
    Feature("command: jobs cancel", command(f"jobs cancel --all --yes {IN_SCRATCH}"), in_batch, itemgetter("changed"), WAITING),
    Feature("command: queues list", command("queues list"), count_queues, lambda found: count_named(found["queues"])),
    Feature("command: publish", publish_lines, lambda i: i.calls, prepare=EMPTY),
    Feature("command: consume", lambda s: s.command(f"consume {WORK} --count {in_batch(s.inputs)} {IN_SCRATCH}"), in_batch, lambda text: text.count("4711]"), WAITING),
    Feature("command: definitions export", lambda s: s.command("definitions export"), count_queues, lambda text: text.count(".#"), empty_scratch),
    Feature("command: definitions apply", apply_definitions, count_queues, len, definitions_file),
    Feature("command: members list", lambda s: s.command("members list"), lambda _: 3, lambda text: text.count("member-")),

    Feature("python: publish_many", publish_many, in_batch, prepare=EMPTY),
    Feature("python: consume and ack", consume, lambda i: sorted(ids_in_batch(i)), sorted, WAITING),
    Feature("python: read a stream", partial(consume, start="first"), ids_in_batch, prepare=stream),
    Feature("python: jobs", list_jobs, in_largest),
    Feature("python: job_info", lambda s: s.broker.job_info(s.inputs.largest, s.inputs.sought.id), lambda _: "waiting", lambda found: found.state),
    Feature("python: delete_jobs", lambda s: s.scratch.delete_jobs(WORK, job=NAMES[0]), lambda i: sum(each.name == NAMES[0] for each in i.batch), lambda found: found.changed, WAITING),
    Feature("python: cancel_jobs", in_turn(lambda s, n: s.scratch.cancel_jobs(s.inputs.batch[n].id)), lambda i: i.calls, lambda found: sum(each.cancelled for each in found), WAITING),
    Feature("python: results", in_turn(store_and_get), lambda i: i.calls, sum, EMPTY),
    Feature("python: create_queue", lambda s: in_parallel(s.scratch.create_queue, s.inputs.queues, 1), count_queues, len, empty_scratch),

    Feature("rest: ListQueues", lambda s: s.rest("Queues/ListQueues", page_size=1_000), count_queues, lambda found: count_named(found["queues"])),
    Feature("rest: publish", in_turn(lambda s, _: s.rest("Messaging/PublishMessage", SCRATCH, routing_key=WORK, body=BODY)), lambda i: i.calls, len, EMPTY),
    Feature("rest: fetch", in_turn(lambda s, _: s.rest("Messaging/FetchMessages", SCRATCH, queue=WORK)), lambda i: i.calls, lambda found: sum(len(each["messages"]) for each in found), WAITING),
    Feature("rest: metrics", lambda s: s.cluster.http_get(1, "/metrics"), true, lambda found: "q0000-" in found[1]),

    Feature("management: overview", get("overview"), true, lambda found: found["queue_totals"]["messages_ready"] > 0),
    Feature("management: queues", get("queues/%2F"), count_queues, count_named),
    Feature("management: bindings", get("bindings/%2F"), count_queues, lambda found: sum(each["source"] == "events" for each in found)),
    Feature("management: export definitions", get("definitions/%2F"), count_queues, lambda found: count_named(found["queues"])),
    Feature("management: import definitions", import_definitions, count_queues, len, empty_scratch),
    Feature("management: publish", in_turn(publish), lambda i: i.calls, sum, quorum_queue),
    Feature("management: get", in_turn(take), lambda i: i.calls, lambda found: sum(map(len, found)), quorum_queue),
    Feature("management: purge", purge, lambda _: [], prepare=quorum_queue),

    Feature("console: overview", page("overview", lambda i: i.largest), true),
    Feature("console: queues", page("queues", lambda i: i.largest), true),
    Feature("console: a queue", page("queues?name={0.largest}", lambda _: "4711"), true),
    Feature("console: jobs", page("jobs", lambda _: "crm.sync"), true),
    Feature("console: failed jobs", page("dead-letters", lambda _: "TimeoutError"), true),
    Feature("console: search", page("search?q={0.sought.id}", lambda _: "All that match: 1."), true),

    Feature("operator: create resources", partial(operate, is_first=True), lambda i: 2 * len(i.queues) + 1, prepare=empty_scratch),
    Feature("operator: two idle rounds", partial(operate, is_first=False), lambda i: 2 * len(i.queues) + 1, prepare=operated),
)
# ruff: enable[E501]
# fmt: on
