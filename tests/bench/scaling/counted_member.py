"""Runs a member with small caches, and counts its function calls: DIRECTORY ARGUMENT…"""

import sys
from pathlib import Path

from tests.bench.peers import counted_member
from tests.bench.scaling.small_caches import shrink_caches

if __name__ == "__main__":
    shrink_caches()
    sys.exit(counted_member.run(Path(sys.argv.pop(1))))
