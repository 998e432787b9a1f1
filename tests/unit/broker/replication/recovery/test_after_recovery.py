"""Members that join after a forced recovery belong to the new cluster, although the log also has the old one."""

from pathlib import Path

import pytest

from sybline import limits
from sybline.replication.recovery.forced_configuration import make_sole_voter
from sybline.replication.recovery.inspection import read_survivor
from sybline.storage.files import RealFiles
from tests.support.members import SMALL, Group, Root, messages, running

BODY = bytes(limits.APPEND_BYTES_MAX // 2)
# more than one AppendEntries can have, so that the new member commits the part before the recovery separately
MESSAGES = 5


@pytest.mark.slow
async def test_member_that_joins_after_recovery_stays_in_the_new_cluster_across_a_restart(tmp_path: Path) -> None:
    async with running(Group(tmp_path)) as group:
        old = await group.formed()
        root = await Root.create(await group.leader())
        for _ in range(MESSAGES):
            await root.publish(await group.leader(), BODY)
        await group.equal_states()
        await group.stop()
        files, survivor = RealFiles(), group.data_dir(1)
        made = make_sole_voter(files, read_survivor(files, survivor), options=SMALL)
        assert made.cluster_uid != old.cluster_uid
        await group.start(1)
        joiner = group.add_place()
        await group.start(joiner)
        await group.grow(joiner)
        await group.equal_states()

        await group.stop(joiner)
        await group.start(joiner)
        await group.equal_states()
        assert (await group.formed()).cluster_uid == made.cluster_uid
        assert messages(group.running[joiner]) == MESSAGES
