"""Rollbacks of all disks of real members, while backups with a retention of one run without a pause.

Every backup that is reported as complete must exist. `latest` must be at least as new as the last of those, and restore
the messages of one history, although pruning goes on. All messages have the same size, so that the files of two
histories look alike.
"""

import asyncio
import random
import shutil
from collections import Counter
from dataclasses import dataclass, field
from pathlib import Path

from tests.support.backups import Store, succeeded
from tests.support.client import logged_in
from tests.support.cluster import STEADY, Cluster
from tests.support.preloaded import SMALL_FILES
from tests.support.waiting import wait_for

QUEUE = "ledger"
BODY_BYTES = 20_000
_BACKUP_S = 180.0


@dataclass
class _Taken:
    """A backup, and what the cluster had while its command ran."""

    id: str
    warning: str
    first_history: int
    last_history: int
    confirmed: int  # messages of the first history at its start


@dataclass
class _Run:
    cluster: Cluster
    store: Store
    histories: list[list[bytes]] = field(default_factory=lambda: [[]])  # The last one is the cluster's.
    copies: list[list[bytes]] = field(default_factory=list)  # the messages in each copy of the disks
    taken: list[_Taken] = field(default_factory=list)
    is_over: bool = False

    async def back_up_until_over(self) -> None:
        while not self.is_over:
            history, confirmed = len(self.histories) - 1, len(self.histories[-1])
            ended = await (await self.store.start_backup(self.cluster, "--keep", "1")).end()
            assert "Traceback" not in ended.err, ended.err
            if ended.status == 0:  # It may fail while the members are down.
                result = ended.json
                assert result["id"] in await self.store.ids(), "a run has deleted its own backup"
                self.taken.append(_Taken(result["id"], result["warning"], history, len(self.histories) - 1, confirmed))

    async def wait_for_backup(self) -> None:
        """Wait for a backup that has everything confirmed so far."""
        now = len(self.histories) - 1, len(self.histories[-1])
        await wait_for(
            lambda: any((each.first_history, each.confirmed) == now for each in self.taken),
            what="a backup",
            deadline_s=_BACKUP_S,
        )

    async def publish(self, count: int) -> None:
        history = self.histories[-1]
        async with await logged_in(self.cluster[1].address) as client:
            for _ in range(count):
                body = (b"history %03d, message %05d" % (len(self.histories), len(history))).ljust(BODY_BYTES)
                await client.publish(QUEUE, body)
                history.append(body)

    async def copy_disks(self) -> None:
        await self.cluster.stop_all()
        for member in self.cluster.members.values():
            shutil.copytree(member.data_dir, f"{member.data_dir}-copy-{len(self.copies)}")
        self.copies.append(list(self.histories[-1]))
        await self.cluster.start_and_wait()

    async def roll_back(self, copy: int) -> None:
        self.cluster.kill_all()
        for member in self.cluster.members.values():
            shutil.rmtree(member.data_dir)
            shutil.copytree(f"{member.data_dir}-copy-{copy}", member.data_dir)
        self.histories.append(list(self.copies[copy]))
        await self.cluster.start_and_wait()

    async def check_latest(self, directory: Path) -> None:
        known = len(self.taken) - 1
        with Cluster(directory, members=1, settings=STEADY) as restored:
            name = succeeded(await self.store.restore(restored[1], "--voters", "1"))["backup"]["id"]
            await restored.start_and_wait()
            async with await logged_in(restored[1].address) as client:
                found = await client.drain(QUEUE)
        shutil.rmtree(directory)
        await wait_for(lambda: any(each.id == name for each in self.taken), what="its result", deadline_s=_BACKUP_S)
        assert name in [each.id for each in self.taken[known:]], f"latest is {name}, not {self.taken[known].id}"
        assert found == self.histories[-1], f"{name} has {[each[:26] for each in found]}"


async def run_rollbacks(directory: Path, seed: int, *, members: int, rounds: int) -> Counter[str]:
    """Roll a cluster back this many times, and return what was done. A violation raises an error."""
    rng = random.Random(seed)
    with Cluster(directory / "members", members=members, settings={**STEADY, SMALL_FILES: "1"}) as cluster:
        await cluster.start_and_wait()
        async with await logged_in(cluster[1].address) as client:
            await client.create_queue(QUEUE)
        run = _Run(cluster, Store(str(directory / "store")))
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(run.back_up_until_over())
            for number in range(1, rounds + 1):
                await run.publish(rng.randrange(1, 10))
                await run.copy_disks()
                await run.publish(abandoned := rng.randrange(30, 60))
                await run.wait_for_backup()
                # The first round stays below the abandoned log index. The others may reach or pass it.
                copy, new = rng.randrange(len(run.copies)), rng.choice((3, abandoned, 2 * abandoned)[:number])
                print(
                    f"rollback {number}/{rounds} of {members} members to copy {copy}, then {new} messages", flush=True
                )
                await run.roll_back(copy)
                await run.publish(new)
                await run.wait_for_backup()
                await run.check_latest(directory / "restored")
            run.is_over = True
        succeeded(await run.store.verify())
    recognised = sum("rollback" in each.warning for each in run.taken)
    assert recognised == rounds, [each.warning for each in run.taken]
    return Counter(rollbacks=rounds, recognised=recognised, backups=len(run.taken))
