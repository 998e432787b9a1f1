"""Everything that a member keeps on disk. It knows nothing of Raft, queues or accounts.

The rest of the broker uses `journal`: log, votes, checkpoints and snapshots of one member. Below it, `data_directory`
locks and opens the directory, `generation` verifies what is in it, `snapshot` sends and receives a copy, and `threads`
writes without blocking the event loop. `log`, `checkpoints` and `cold` are the three kinds of files. Every access to
the disk goes through `files`. Formats and guarantees: docs/internals/storage.md.
"""
