"""Runs a member with small caches, and counts its function calls: DIRECTORY ARGUMENT…"""

import math
import sys
from pathlib import Path

from sybline import limits
from tests.bench.peers import counted_member
from tests.bench.scaling.small_caches import shrink_caches

if __name__ == "__main__":
    # On a slow machine, this would begin a checkpoint during some measurement, and a checkpoint reads megabytes.
    limits.CHECKPOINT_WORK_S = math.inf
    assert "sybline.replication.raft.checkpointing" not in sys.modules, "it has already read that limit"
    shrink_caches()
    sys.exit(counted_member.run(Path(sys.argv.pop(1))))
