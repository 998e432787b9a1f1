"""Compaction of messages whose headers are larger than their bodies, like Celery's."""

import asyncio
from pathlib import Path

from sybline import limits
from sybline.replication.raft import upkeep
from sybline.replication.raft.checkpointing import CheckpointThresholds
from sybline.state_machine.commands import Ack, EnqueueFrame, EnqueueRun, LeaseMessages, Tick
from sybline.state_machine.metadata.headers import join_headers
from tests.support.members import Group, Root, engine_of, propose, running
from tests.support.replicas import positions_of, ranges_of
from tests.support.waiting import HANG_S


async def test_segment_of_live_messages_is_not_rewritten_until_most_are_acked(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(upkeep, "SURVEY_STEP_S", 0.001)
    async with running(Group(tmp_path, size=1, checkpoint=CheckpointThresholds(entries=20))) as group:
        root = await Root.create(member := await group.leader())
        store = engine_of(member).journal.cold
        headers = join_headers((1, b"%700d" % number) for number in range(10))
        for _ in range(100):
            await propose(
                member, EnqueueFrame(root.caller, ("q",), (EnqueueRun(0, 10, 100),), bytes(1_000), headers=headers)
            )
        async with asyncio.timeout(HANG_S):
            while not any(file.weight < file.allocated for file in store.tier):
                await propose(member, Tick())
            assert not store.rewrites
            leased = await propose(member, LeaseMessages(root.caller, "q", 1_000, limits.MIB, 3_600_000))
            await propose(
                member, Ack(root.caller, "q", ranges_of([each for each in positions_of(leased) if each % 4]), True)
            )
            while not store.rewrites:
                await propose(member, Tick())
