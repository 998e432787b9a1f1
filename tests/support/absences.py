"""A cluster with a backlog, whose members miss traffic and catch up."""

import asyncio
import json
import random
from dataclasses import dataclass
from pathlib import Path

from sybline.storage.checkpoints.checkpoint import parse_checkpoint_name
from sybline.storage.data_directory import generation_name
from tests.support.client import logged_in
from tests.support.cluster import Cluster, Member
from tests.support.waiting import HANG_S, wait_until

BACKLOG, TRAFFIC = "backlog", "traffic"
MB = 1_000_000
BEYOND_MARGIN_MB = 160
SETTINGS = {"SNAPSHOT_THRESHOLD": "100"}
_FILLER = random.Random(0).randbytes(MB - 10)


def installs(member: Member) -> list[dict]:
    """Return what a member has logged about the snapshots that it installed."""
    return [json.loads(line) for line in member.log_text().splitlines() if '"checkpoint_installed"' in line]


@dataclass
class Absences:
    """The steps. All messages have 1 MB, and the members need `SETTINGS`."""

    cluster: Cluster
    stored: int = 0  # messages in the backlog

    async def publish(self, *, kept_mb: int, acked_mb: int = 0) -> None:
        """Add to the backlog, pass traffic through another queue, and wait until the members have a checkpoint."""
        leader = await self.cluster.wait_leader()
        async with await logged_in(self.cluster[leader].address, timeout_s=HANG_S) as client:
            for queue in () if self.stored else (BACKLOG, TRAFFIC):
                await client.create_queue(queue, size=MB)
            for _ in range(kept_mb):
                await client.publish(BACKLOG, b"%10d" % self.stored + _FILLER)
                self.stored += 1
            for _ in range(acked_mb):
                await client.publish(TRAFFIC, _FILLER)
                await client.batch_ack(TRAFFIC, [message for message, _ in await client.fetch(TRAFFIC, 1_000)])
            index = await self._applied(leader)

            async def has_checkpoints() -> bool:
                await client.publish(TRAFFIC, b"towards the next checkpoint")
                running = [each for each in self.cluster.members.values() if each.is_running and not each.paused]
                return all(_checkpoint_index(each) >= index for each in running)

            await wait_until(has_checkpoints, what="a checkpoint at each member", poll_s=0.001)

    async def miss_traffic(self, absent: int) -> None:
        """Stop a member of a complete cluster, and let it miss more than the log's margin."""
        await self.cluster.restart()
        await asyncio.to_thread(self.cluster[absent].stop)
        await self.publish(kept_mb=5, acked_mb=BEYOND_MARGIN_MB)

    async def wait_caught_up(self, member: int, deadline_s: float = HANG_S) -> None:
        """Wait until a member has applied what the leader has now."""
        wanted = await self._applied(await self.cluster.wait_leader())

        async def has_applied() -> bool:
            assert self.cluster[member].is_running, self.cluster.log_tails()
            return await self._applied(member) >= wanted

        await wait_until(has_applied, what=f"member {member} at entry {wanted}", deadline_s=deadline_s, poll_s=0.1)

    async def drain(self, member: int) -> None:
        """Require that a member serves the whole backlog, which it reads from its own disk."""
        await self.cluster.wait_serving(member)
        async with await logged_in(self.cluster[member].address, timeout_s=HANG_S) as client:
            numbers = []
            while got := await client.fetch(BACKLOG, 4):
                assert all(body.endswith(_FILLER) for _, body in got)
                numbers += [int(body[:10]) for _, body in got]
                await client.batch_ack(BACKLOG, [message for message, _ in got])
        assert numbers == list(range(self.stored))

    async def _applied(self, member: int) -> float:
        return (await self.cluster.metrics(member)).get("sybline_raft_applied_index", 0)


def current_generation(member: Member) -> Path:
    """Return the directory of the generation that a member uses."""
    group = member.data_dir / "group-0"
    return group / generation_name(json.loads((group / "CURRENT").read_text())["generation"])


def _checkpoint_index(member: Member) -> int:
    return max(parse_checkpoint_name(path.name) or 0 for path in current_generation(member).iterdir())
