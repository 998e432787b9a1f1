"""Disk and memory alarms on one of three real members, beside restarts, kills and transfers of leadership.

Publishes must be confirmed while the alarm lasts, no choice of a leader may fall on its member, and no confirmed
message may be lost.
"""

import contextlib
import random
import signal
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import grpc

from tests.support.admin_cli import membership, run_members
from tests.support.client import logged_in
from tests.support.cluster import STEADY, Cluster, Member
from tests.support.small_disks import SmallDisks
from tests.support.waiting import wait_until

QUEUE = "orders"
EVENTS = ("nothing", "restart_leader", "kill_leader", "transfer")
_IN_A_ROW = 20  # confirms that show that an outage is over


def add_settings_file(member: Member) -> None:
    """Give a member that has not started a file for `memory_alarm`."""
    path = member.directory / f"settings-{member.id}.yaml"
    path.write_text("limits: {memory_high_mark_bytes: 8GiB}")
    member.environment["SYBLINE_CONFIG"] = str(path)


@contextlib.contextmanager
def memory_alarm(member: Member) -> Iterator[None]:
    """Lower a member's watermark below what it uses when idle."""
    path = Path(member.environment["SYBLINE_CONFIG"])
    before = path.read_text()
    path.write_text("limits: {memory_high_mark_bytes: 64MiB}")
    member.signal(signal.SIGHUP)
    yield
    path.write_text(before)
    member.signal(signal.SIGHUP)


@contextlib.contextmanager
def disk_alarm(disks: SmallDisks, member: int) -> Iterator[None]:
    disks.fill(member)
    yield
    disks.free(member)


async def wait_for_alarms(member: Member, expected: dict[int, list[str]]) -> None:
    """Wait until the member list has all members connected, with these alarms, and a leader without one."""

    async def is_shown() -> bool:
        with contextlib.suppress(grpc.aio.AioRpcError):
            view = await membership(member.address)
            shown = {each.member.id: list(each.alarms) for each in view.members if each.alarms}
            is_whole = all(each.healthy and each.caught_up for each in view.members)
            return is_whole and shown == expected and view.leader not in expected
        return False

    await wait_until(is_shown, what=f"the alarms {expected} and a leader without one", poll_s=0.2)


class _Run:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.confirmed: list[bytes] = []
        self.rejected = 0

    async def publish_through(self, member: int) -> None:
        """Publish until many in a row are confirmed."""

        async def are_confirmed() -> bool:
            try:
                async with await logged_in(self.cluster[member].address) as client:
                    for _ in range(_IN_A_ROW):
                        await client.publish(QUEUE, body := b"%d" % (len(self.confirmed) + self.rejected))
                        self.confirmed.append(body)
            except grpc.aio.AioRpcError:
                self.rejected += 1
                return False
            return True

        await wait_until(are_confirmed, what="confirms during an alarm", poll_s=0.2)

    async def disturb(self, event: str, alarmed: int) -> None:
        cluster = self.cluster
        leader = await cluster.wait_leader()
        [healthy] = cluster.members.keys() - {leader, alarmed}
        address = cluster[healthy].address
        advice = await run_members(address, "may-stop", str(leader))
        assert f"transfer-leadership {alarmed}" not in advice.out, advice.out
        if event == "transfer":
            assert "alarm" in (await run_members(address, "transfer-leadership", str(alarmed))).err
            assert f"member {healthy} is the leader" in (await run_members(address, "transfer-leadership")).out
        elif event != "nothing":
            yields = cluster[alarmed].log_text().count("leadership_yielded")
            cluster[leader].kill() if event == "kill_leader" else cluster[leader].stop()
            await cluster.wait_leader(among={healthy})
            has_led = cluster[alarmed].log_text().count("leadership_yielded") > yields
            assert event == "kill_leader" or not has_led, "a restart chose the member with the alarm"
            await self.publish_through(healthy)
            await cluster.restart(leader)


async def run_alarms(directory: Path, seed: int, *, rounds: int) -> Counter[str]:
    """Run this many alarms, and return what was done. A violation raises an error."""
    rng, done, events = random.Random(seed), Counter[str](), list[str]()
    with SmallDisks(directory / "disks", 3) as disks, Cluster(directory / "members", settings=STEADY) as cluster:
        for number, member in cluster.members.items():
            member.environment["DATA_DIR"] = str(disks.data_dir(number))
            add_settings_file(member)
        await cluster.start_and_wait()
        async with await logged_in(cluster[1].address) as client:
            await client.create_queue(QUEUE)
        run = _Run(cluster)
        for number in range(1, rounds + 1):
            events = events or rng.sample(EVENTS, len(EVENTS))
            leader, resource, event = await cluster.wait_leader(), rng.choice(("disk", "memory")), events.pop()
            victim = leader if number % 2 else leader % 3 + 1
            role = "leader" if victim == leader else "follower"
            print(f"alarm {number}/{rounds}: {resource} on the {role} {victim}, then {event}", flush=True)
            with disk_alarm(disks, victim) if resource == "disk" else memory_alarm(cluster[victim]):
                await wait_for_alarms(cluster[victim], {victim: [resource]})
                await run.publish_through(rng.choice([*cluster.members]))
                await run.disturb(event, victim)
                await wait_for_alarms(cluster[victim], {victim: [resource]})
                await run.publish_through(victim)
            await wait_for_alarms(cluster[victim], {})
            done.update([f"{resource} alarms", f"on the {role}", event])
        async with await logged_in(cluster[1].address) as client:
            stored = await client.drain(QUEUE)
    confirmed = set(run.confirmed)
    assert [each for each in stored if each in confirmed] == run.confirmed
    done["messages"] = len(confirmed)
    return done
