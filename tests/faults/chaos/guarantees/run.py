"""One run that checks the README's guarantees on real members with small files, under outages and damage."""

import asyncio
import contextlib
import logging
import os
import random
import time
from collections import Counter
from collections.abc import Iterable, Sequence
from functools import partial
from pathlib import Path

from tests.faults.chaos.guarantees.checker import find_violations
from tests.faults.chaos.guarantees.damage import choose_damages
from tests.faults.chaos.guarantees.load import GARBAGE, WORK, GuaranteeLoad, connect, is_confirmed
from tests.faults.chaos.guarantees.misplaced_files import WAYS, Contents, misplace, read_files
from tests.support.admin_cli import members
from tests.support.cluster import Cluster
from tests.support.disk_shim import DiskShim
from tests.support.power_loss import lose_power
from tests.support.preloaded import SMALL_FILES, Starter
from tests.support.waiting import HANG_S, wait_until

SETTINGS = {SMALL_FILES: "1", "SYBLINE_STORAGE__SCRUB_INTERVAL_S": "1"}
QUICK_FAULTS = ("kill", "stall_followers", "hang_two_disks", "cut_power")
FAULTS = (*QUICK_FAULTS, "stall_followers", "pause", "partition", "hang_disk", "hang_disk", "lose_disk")
FAULTS += ("misplace_files",) * 3
_COUNTERS = {
    "compactions": "sybline_log_rewrites_total",
    "snapshots": "sybline_raft_checkpoints_installed_total",
    "repairs": "sybline_repairs_total",
}
_STALL_S = 1.3  # The leader then rejects proposals, but does not step down.
_POLL_S = 0.3


async def run_guarantees(directory: Path, seed: int, *, damages: int, faults: Sequence[str] = FAULTS) -> Counter[str]:
    """Run the faults and this many damages on three new members in `directory`, and return what was done.

    Raises:
        AssertionError: a guarantee was broken, a member has ended or did not heal, or the run did too little.
    """
    logging.getLogger("pika").setLevel(logging.CRITICAL)
    commands = Starter({"PATH": os.environ["PATH"]})
    with contextlib.closing(commands), Cluster(directory, settings=SETTINGS, amqp=True) as cluster:
        disks = {number: DiskShim(member.data_dir) for number, member in cluster.members.items()}
        for number, disk in disks.items():
            cluster[number].environment |= disk.environment()
        await cluster.start_and_wait()
        if "partition" in faults:
            await cluster.stop_all()
            cluster.route_through_proxies()
            await cluster.start_and_wait()
        async with connect(*cluster.addresses) as broker:
            load = GuaranteeLoad(cluster, broker, seed)
            rounds = _Rounds(cluster, load, disks, commands, seed)
            await load.declare()
            await load.exceed_limits()
            async with asyncio.TaskGroup() as clients:
                for client in (*load.publishers(), *load.consumers()):
                    clients.create_task(client)
                await rounds.run(faults, damages)
                load.is_publishing = load.is_consuming = False
            # Before the queues are drained, because afterwards their bodies are not needed.
            await cluster.stop_all()
            await rounds.verify(cluster.members)
            await cluster.start_and_wait()
            await load.read_everything()
    violations = find_violations(load.seen)
    assert not violations, violations
    done = rounds.count_activity()
    assert all(done.values()), f"not enough activity: {done}"
    return done


class _Rounds:
    """The faults. Each begins with healthy members, and is over when they are healthy again."""

    def __init__(
        self, cluster: Cluster, load: GuaranteeLoad, disks: dict[int, DiskShim], commands: Starter, seed: int
    ) -> None:
        self._cluster, self._load, self._seen = cluster, load, load.seen
        self._disks, self._commands = disks, commands
        self._rng = random.Random(seed)
        self._number = self._leader = self._victim = 0
        self._damaged: set[int] = set()  # in this round
        self._done: Counter[str] = Counter()
        self._pages: dict[tuple[int, int], dict[str, float]] = {}  # the last metrics of each process
        self._log_ends: Counter[int] = Counter()

    async def run(self, faults: Sequence[str], damages: int) -> None:
        """Mix the faults with rounds of damage. A lost disk comes last, because it changes the addresses."""
        cluster, rng = self._cluster, self._rng
        plan = [(name, getattr(self, name)) for name in faults]
        while damages:
            count = min(damages, rng.choice((1, 3, 3, 4, 6, 6)))
            stopped = rng.choice((1, 2, 3)) if (len(plan) - len(faults)) % 2 else 0
            plan.append((f"damage with {stopped} stopped", partial(self.damage, count, stopped)))
            damages -= count
        plan.sort(key=lambda each: (each[0] == "lose_disk", rng.random()))
        await wait_until(self._has_compacted, what="compaction on every member", poll_s=_POLL_S)
        for number, (name, fault) in enumerate(plan, 1):
            self._rng = random.Random(rng.random())  # What a round draws depends on the files.
            self._number, self._leader, began_s = number, await cluster.wait_leader(), time.monotonic()
            self._victim = self._rng.choice((self._leader, *cluster.members))
            print(f"round {number}/{len(plan)}, leader {self._leader}: {name.replace('_', ' ')}", flush=True)
            await self._load.create_queue(f"round-{number}")
            await self._load.nack_with_long_delay()
            await fault()
            await wait_until(self._is_healthy, what="healthy members", poll_s=_POLL_S)
            self._note_false_alarms()
            print(f"  healthy after {time.monotonic() - began_s:.1f} s", flush=True)

    def count_activity(self) -> Counter[str]:
        """Return the figures of the run. None of them may be 0."""
        done, seen = self._done.copy(), self._seen
        done.update({name: int(sum(page[each] for page in self._pages.values())) for name, each in _COUNTERS.items()})
        done.update(messages=len(seen.confirmed), acks=len(seen.acks_confirmed), deliveries=len(seen.received))
        done.update(grpc_acks=len(seen.acked_by), delayed_nacks=seen.nacks_confirmed)
        return done

    def _others(self, member: int) -> list[int]:
        return [each for each in self._cluster.members if each != member]

    # --- outages ---
    async def _publish_without_victim(self, outage: str, *, garbage: int = 0) -> None:
        confirmed: list[str] = []
        with contextlib.suppress(TimeoutError):
            addresses = [self._cluster[each].address for each in self._others(self._victim)]
            async with asyncio.timeout(HANG_S), connect(*addresses) as broker:
                confirmed = await self._load.publish(broker, "outage", WORK, 5)
                for _ in range(garbage):
                    await self._load.publish_garbage(broker)
        self._seen.outages.append((f"member {self._victim} {outage}", len(confirmed)))

    async def kill(self) -> None:
        """The member misses so much that it needs a snapshot."""
        await asyncio.to_thread(self._cluster[self._victim].kill)
        await self._publish_without_victim("was down", garbage=100)
        self._cluster.start()

    async def pause(self) -> None:
        self._cluster[self._victim].pause()
        await self._publish_without_victim("was paused")
        self._cluster[self._victim].resume()

    async def partition(self) -> None:
        assert self._cluster.network is not None
        self._cluster.network.isolate(self._victim)
        await self._publish_without_victim("was partitioned")
        self._cluster.network.heal()

    async def hang_disk(self) -> None:
        async def is_out() -> bool:
            status, _ = await self._cluster.http_get(self._victim, "/readyz")
            return status == 503 and not await self._cluster.says_leader(self._victim)

        self._disks[self._victim].fail(hang_syncs=1)
        await wait_until(is_out, what="a member whose disk hangs steps aside", deadline_s=15.0, poll_s=_POLL_S)
        await self._publish_without_victim("had a hung disk")
        self._disks[self._victim].heal()

    async def lose_disk(self) -> None:
        cluster, lost = self._cluster, self._cluster[self._victim]
        server = cluster[self._others(lost.id)[0]].address
        await asyncio.to_thread(lost.kill)
        await self._publish_without_victim("had lost its disk")
        await members(server, "remove", str(cluster.forget(lost.id).id))
        (joiner := cluster.add_joiner()).start()
        await members(server, "add", joiner.peer_address)

    async def hang_two_disks(self) -> None:
        """Nothing may be confirmed meanwhile, and a wait must end at its timeout."""
        async with (
            connect(self._cluster[self._leader].address) as broker,
            self._load.holding_message(broker) as to_ack,
            self._load.holding_message(broker) as to_nack,
        ):
            for member in self._others(self._victim):
                self._disks[member].fail(hang_syncs=1)
            changes = {
                "a publish": self._load.publish(broker, "outage", WORK, 1),
                "an ack": to_ack.ack(),
                "a nack": to_nack.nack(),
                "a new queue": self._load.create_queue(f"hung-{self._number}"),
            }
            calls = {name: asyncio.create_task(is_confirmed(change)) for name, change in changes.items()}
            await self._load.exceed("in time", broker.publish(GARBAGE, b"x", timeout=1.5))
            self._seen.confirmed_by_one_disk += [name for name, call in calls.items() if call.done() and call.result()]
            for disk in self._disks.values():
                disk.heal()
            await asyncio.gather(*calls.values())

    async def stall_followers(self) -> None:
        followers = [self._cluster[each] for each in self._others(self._leader)]
        async with self._load.pipelining_leases(self._leader, f"stall-{self._number}"):
            for _ in range(3):
                for each in followers:
                    each.pause()
                await asyncio.sleep(_STALL_S)
                for each in followers:
                    each.resume()
                await asyncio.sleep(_STALL_S / 2)

    async def cut_power(self) -> None:
        self._seen.crashed_s = time.monotonic()
        await asyncio.to_thread(self._cluster.kill_all)
        for disk in self._disks.values():
            await asyncio.to_thread(lose_power, disk, self._rng)
        self._cluster.start()

    # --- damage ---
    async def damage(self, count: int, stopped: int) -> None:
        """Damage files of one member after the other. The first members are stopped or killed for that."""
        cluster, rng = self._cluster, self._rng
        order = rng.sample(list(cluster.members.values()), len(cluster.members))
        await asyncio.gather(*(asyncio.to_thread(rng.choice((each.kill, each.stop))) for each in order[:stopped]))
        await self.verify(each.id for each in order[:stopped])
        for member in order[stopped:]:
            self._freeze(member.id)
        for each in choose_damages([(member.id, member.data_dir) for member in (order * count)[:count]], rng):
            state = "running" if cluster[each.member].is_running else "stopped"
            print(f"  {state} {each}", flush=True)
            each.apply()
            self._damaged.add(each.member)
            self._done.update(("damages", each.kind, each.way, state))
        for member in order[stopped:]:
            member.resume()
        for member in order[:stopped]:
            member.start()
        await self._wait_for_repairs()

    async def misplace_files(self) -> None:
        """Give a stopped or running member files that are swapped, stale, another cluster's or a peer's, in turn."""
        victim, peer = self._cluster[self._victim], self._cluster[self._others(self._victim)[0]]
        earlier = self._copy_files(victim.id)
        for way in self._rng.sample(WAYS, len(WAYS)):
            await self._publish_without_victim("was about to get wrong files", garbage=10)
            of_peer = self._copy_files(peer.id)
            if is_stopped := self._rng.random() < 0.5:
                await asyncio.to_thread(self._rng.choice((victim.kill, victim.stop)))
            else:
                self._freeze(victim.id)
            names = misplace(victim.data_dir, way, earlier=earlier, of_peer=of_peer, rng=self._rng)
            print(f"  {'stopped' if is_stopped else 'running'} member {victim.id}: {way}: {names}", flush=True)
            self._damaged.add(victim.id)
            self._done[f"files {way}"] += len(names)
            victim.start() if is_stopped else victim.resume()
            await self._wait_for_repairs()

    def _freeze(self, number: int) -> None:
        member = self._cluster[number]
        member.pause()
        assert member.process is not None
        os.waitid(os.P_PID, member.process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)

    def _copy_files(self, number: int) -> Contents:
        self._freeze(number)
        try:
            return read_files(self._cluster[number].data_dir)
        finally:
            self._cluster[number].resume()

    async def _wait_for_repairs(self) -> None:
        await wait_until(self._is_healthy, what="healthy members", poll_s=_POLL_S)
        for _ in range(2):  # The first pass may have begun before the damage.
            await wait_until(partial(self._has_scrubbed, time.monotonic()), what="a scrub", poll_s=_POLL_S)

    async def verify(self, stopped: Iterable[int]) -> None:
        """Run `sybline log verify` on the directories of stopped members."""
        for member in stopped:
            (out := self._cluster.directory / "verify.log").write_text("")
            arguments = ["log", "verify", str(self._cluster[member].data_dir)]
            process = self._commands.start(arguments, out.parent, {}, str(out), str(out))
            if await asyncio.to_thread(process.wait, HANG_S):
                self._seen.unsound.append(f"round {self._number}, member {member}: {out.read_text()}")

    # --- what members report ---
    async def _read_metrics(self) -> list[dict[str, float]]:
        await asyncio.gather(*map(self._cluster.wait_serving, self._cluster.members))  # It fails if one has ended.
        pages = {
            (each.id, each.starts): await self._cluster.metrics(each.id) for each in self._cluster.members.values()
        }
        assert all(pages.values()), self._cluster.log_tails()
        self._pages |= pages
        return list(pages.values())

    async def _has_compacted(self) -> bool:
        return all(page[_COUNTERS["compactions"]] for page in await self._read_metrics())

    async def _has_scrubbed(self, since_s: float) -> bool:
        passed_s = time.monotonic() - since_s
        return all(page["sybline_scrub_age_seconds"] < passed_s for page in await self._read_metrics())

    async def _is_healthy(self) -> bool:
        alarms = ("sybline_damaged_files", "sybline_member_unhealthy")
        return not any(page[name] for page in await self._read_metrics() for name in page if name.startswith(alarms))

    def _note_false_alarms(self) -> None:
        """Only a member that was damaged in this round may log an error, and none may report a loss."""
        for number, member in self._cluster.members.items():
            lines = member.log_text().splitlines()
            for line in lines[self._log_ends[number] :]:
                is_excused = number in self._damaged and "messages_lost" not in line and "diverged" not in line
                if '"level": "error"' in line and not is_excused:
                    self._seen.false_alarms.append(f"round {self._number}, member {number}: {line}")
            self._log_ends[number] = len(lines)
        self._damaged.clear()
