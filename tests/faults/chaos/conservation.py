"""One chaos run with random options: the load, the faults and clock jumps, and then the conservation checker.

Clients cannot see why a message has left a queue. So the checker follows a replay of the log that the members have
written, and the replay is tied to reality at both ends: by what clients were told, and by the members' final counts.
"""

import asyncio
import logging
import random
from collections import Counter
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path

import sybline
from sybline import limits
from sybline.client.connections.status import log as client_log
from sybline.replication.calls.codec import decode_command, decode_header
from sybline.replication.recovery.inspection import DataDirectory, verify_contents
from sybline.state_machine.batches import entry_as_single_publish
from sybline.state_machine.commands import Tick, uniform_size_runs
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.meta import Meta
from sybline.storage.files import RealFiles
from sybline.storage.log.records import COMMAND, Entry
from sybline.storage.log.segment_reader import SegmentReader
from tests.faults.chaos.random_load import TAG_BYTES, RandomLoad
from tests.faults.chaos.rounds import Chaos, Plan
from tests.faults.chaos.run import run_rounds
from tests.simulation.conservation.observer import Observer
from tests.simulation.conservation.steps import Finding
from tests.support.clocks import Clocks
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, Cluster
from tests.support.waiting import HANG_S, wait_until

PLAN = Plan(kills=4, pauses=2, kills_of_all=1, restarts=1, partitions=1, pause_s=(2.0, 7.0), partition_s=(3.0, 6.0))
JUMP_GAP_S = 6.0
JUMPS_S = (-3, 2, 5, 60)
REQUIRED = ("confirmed messages", "acked")  # A run counts only if it has these, and this many kinds of other exits.
KINDS_MIN = 5
_COUNT = "sybline_queue_messages{"

Counts = tuple[int, float]  # A member's applied index, and the messages in all its queues.


@dataclass
class ConservationOutcome:
    """What a run found, and whether it did enough to count."""

    load: RandomLoad
    totals: "Counter[str]" = field(default_factory=Counter)
    problems: list[str] = field(default_factory=list)

    @property
    def is_clean(self) -> bool:
        """Return whether the run counts and found nothing."""
        return not self.problems

    def summary(self) -> str:
        """Return the figures of the run."""
        lines = [f"  {count:7,} {name}" for name, count in sorted(self.totals.items())]
        return "\n".join([*lines, f"client errors: {dict(self.load.refusals)}", *self.problems])


async def run_conservation(directory: Path, plan: Plan, seed: int) -> ConservationOutcome:
    """Run the plan on three new members in `directory`, print each round, and judge."""
    rng = random.Random(seed)
    client_log.setLevel(logging.ERROR)  # It warns of every stream that a fault ends.
    logging.getLogger("pika").setLevel(logging.CRITICAL)
    # Restarts load checkpoints. The log stays whole all the same, because it does not fill its first segment.
    with Cluster(directory, settings={"SNAPSHOT_THRESHOLD": "500"}, amqp=True) as cluster:
        clocks = Clocks(cluster)
        await cluster.start_and_wait()
        async with sybline.connect(
            *cluster.addresses, username=ADMIN, password=ADMIN_PASSWORD, timeout=HANG_S
        ) as broker:
            load = RandomLoad(broker, [cluster.amqp_url(member) for member in cluster.members], seed)
            try:
                await load.set_up()
                async with asyncio.TaskGroup() as workers:
                    for worker in load.workers():
                        workers.create_task(worker)
                    jumping = workers.create_task(_jump(cluster, clocks, random.Random(seed)))
                    await run_rounds(Chaos(cluster, load, plan, rng), plan.faults(rng))
                    load.is_running = False
                    jumping.cancel()
            except ExceptionGroup:  # The members' logs explain most failures.
                print(cluster.log_tails(), flush=True)
                raise
            await asyncio.to_thread(load.close_amqp)
        counts = await wait_until(lambda: _read_counts(cluster), what="members at the same index", poll_s=0.2)
        await cluster.stop_all()
        return judge(load, cluster[1].data_dir, counts)


async def _jump(cluster: Cluster, clocks: Clocks, rng: random.Random) -> None:
    """Step the wall clocks of all members. The cluster would ignore the step of one."""
    while True:
        await asyncio.sleep(JUMP_GAP_S)
        seconds = rng.choice(JUMPS_S)
        for member in cluster.members:
            clocks.jump(member, seconds)


async def _read_counts(cluster: Cluster) -> set[Counts] | None:
    """Return the counts of all members, or None while their indexes differ."""
    pages = [await cluster.metrics(member) for member in cluster.members]
    counts = {
        (
            int(page["sybline_raft_applied_index"]),
            sum(value for name, value in page.items() if name.startswith(_COUNT) and 'state="blocked"' not in name),
        )
        for page in pages
    }
    return counts if len({index for index, _ in counts}) == 1 else None


def _read_log(directory: Path, last: int) -> Iterator[Entry]:
    files = RealFiles()
    with closing(DataDirectory.open_to_read(files, directory)) as place, closing(SegmentReader(files)) as reader:
        index = verify_contents(place).recovered.index
        entries = (reader.entry(index.locate(number), number) for number in range(1, last + 1))
        yield from (entry for entry in entries if entry.kind == COMMAND)


def _read_tags(index: int, command: object) -> Iterator[tuple[int, bytes]]:
    """Yield the id and the tag of each message that an entry publishes."""
    if (publish := entry_as_single_publish(command)) is not None:
        sizes, offset = (run.size_bytes for run in uniform_size_runs(publish) for _ in range(run.count)), 0
        for number, size in enumerate(sizes):
            yield index * limits.BATCH_MESSAGES_MAX + number, bytes(publish.bodies[offset : offset + TAG_BYTES])
            offset += size


def judge(load: RandomLoad, directory: Path, counts: set[Counts]) -> ConservationOutcome:
    """Replay the log of a stopped member under the checker, up to the index of `counts`."""
    outcome, (last, _) = ConservationOutcome(load), min(counts)
    machine, observer = StateMachine(), Observer(load.scenario.arguments, outcome.totals)
    tags: dict[int, bytes] = {}
    requests, stored, acked = set(), set(), set()
    for entry in _read_log(directory, last):
        header, command = decode_header(entry.payload), decode_command(entry.payload)
        request = header.origin, header.sequence
        reply = machine.apply(Meta(entry.index, entry.term, header.now_ms, *request, header.answered_below), command)
        is_repeat = header.origin and request in requests and not isinstance(command, Tick)
        requests.add(request)
        tags.update(_read_tags(entry.index, command))
        try:
            step = observer.applied(machine, None if is_repeat else command, reply)
        except Finding as finding:
            outcome.problems.append(f"{finding.kind}: {finding.text}")
            return outcome
        stored.update(tags[message.id] for message in step.published)
        acked.update((queue, tags[message]) for queue, message in step.acked if message in tags)
    waiting = outcome.totals["waiting at the end"] = observer.checker.waiting
    for found, text in (
        (load.confirmed_tags - stored, "confirmed, but not in the log"),
        (acked - load.acked_tags, "acked in the log, but by no client"),
        (counts - {(last, waiting)}, f"members have other counts than the {waiting} waiting messages"),
        (set(REQUIRED) - set(+outcome.totals), "not enough activity"),
    ):
        if found:
            outcome.problems.append(f"{text}: {sorted(found)[:5]}, {len(found)} in all")
    if len(outcome.totals) < len(REQUIRED) + KINDS_MIN:
        outcome.problems.append("not enough activity: too few kinds of exits")
    return outcome
