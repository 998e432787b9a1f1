"""Runs a release's `sybline` with small files, so that kilobytes of messages become cold and are compacted.

The release's own Python runs this file. Only sizes and intervals change, and no format depends on them.
"""

import contextlib
import importlib
import os
import sys

SEGMENT_BYTES = 16 * 1024
EAGER = "TESTS_EAGER"  # With this variable, a member writes checkpoints, compacts and merges as early as it can.
MERGED = "a job history was merged"


def merge_job_histories_early() -> None:
    """Merge every two batches, and print that, because no interface shows it."""
    importlib.import_module("sybline.state_machine.streams.history").SEGMENT_RUNS = 2
    merging = importlib.import_module("sybline.service.history_merging")
    merging._INTERVAL_S, merging._BATCHES_MIN = 0.2, 2
    merge = merging.HistoryMerger._merge

    async def merge_and_tell(*arguments: object) -> None:
        await merge(*arguments)
        print(MERGED, flush=True)

    merging.HistoryMerger._merge = merge_and_tell


def main() -> int:
    limits = importlib.import_module("sybline.limits")  # This must precede the imports that use them as defaults.
    limits.SEGMENT_BYTES = limits.RECENT_ENTRIES_BYTES_MAX = limits.LOG_MARGIN_BYTES = SEGMENT_BYTES
    if os.environ.get(EAGER):
        limits.CHECKPOINT_LOG_BYTES = limits.DEAD_BYTES_MAX = SEGMENT_BYTES
        if hasattr(limits, "JOB_HISTORY_MS_MAX"):
            merge_job_histories_early()
    with contextlib.suppress(ModuleNotFoundError):  # Early releases have no such module, and pack no producers.
        importlib.import_module("sybline.state_machine.dedup.producers").UNPACKED_MAX = 2
    return importlib.import_module("sybline.cli.main").main()


if __name__ == "__main__":
    sys.exit(main())
