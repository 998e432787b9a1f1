"""A member that appends each run as a batch of its own, merges those at once, and prints when it has."""

import sys

from sybline.cli.main import main
from sybline.delivery import job_recorder
from sybline.service import history_merging

merge = history_merging.HistoryMerger._merge


async def merge_and_print(*values):
    await merge(*values)
    print("merged a segment", flush=True)


job_recorder._RECORDS_MAX, history_merging._INTERVAL_S = 1, 0.2
history_merging.HistoryMerger._merge = merge_and_print
sys.exit(main())
