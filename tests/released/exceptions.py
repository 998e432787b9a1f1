"""Where this program may differ from a release, and why.

A behaviour may change only if the old one contradicted that release's manual, lost or doubled a job, or leaked data or
permissions. A test may also be left out because it examines a private name.
"""

EIGHTH, NINTH = "3cdee376", "3406f906"  # This module also runs in the trees of releases, which do not know themselves.

BREAK = "0.9.0 broke this, and no behaviour serves both releases; docs/stability.md names it."
RESTORED = "0.9.0 contradicted its promise that programs of 0.8.0 keep working."
LEAK = "0.8.0 let a user read the failed jobs of a queue that was closed to that user."

# By release: a difference in the comparison, as `key of a note: the release's value -> today's`. * stands for any text.
NOTES: dict[str, dict[str, str]] = {
    NINTH: {
        "jobs behind a timer: 3 -> 1": RESTORED,
        "drop beside a part of a chord: False -> True": RESTORED,
        "result of an expired unique task: PENDING -> REVOKED": RESTORED,
        "result of an expired unique actor: ResultMissing -> ResultFailure": RESTORED,
        "hooks of lapsed: * -> *, task_revoked": RESTORED,
        "apply in eager mode: TypeError -> ran": RESTORED,
        "runs of two schedulers with their own tick: doubled -> single": "It doubled jobs.",
    },
    EIGHTH: {
        "jobs of three tenants for one document: 1 -> 3": BREAK,
        "runs nine hours late: 0 -> 1": BREAK,
        "signals for five stored tasks: 5 -> 20": BREAK,
        "access to the dead letters of a * queue: allowed -> denied": LEAK,
        "drop after an expiry: True -> False": "It lost the new job, because the expired one never runs.",
        "dead letters of an expired unique task: 0 -> 1": "It lost the job that stood for the dropped calls.",
        "calls of an own tick: False -> True": "It skipped the application's code, which 0.9.0 promises to call.",
        "backlog at a rate limit: 50 -> 3000": "It gave different results for the equal rates 50/s and 3000/m.",
        "resources beside a memory limit: * -> *100m*": "It dropped the default of a value that the user had not set.",
    },
}

# By release: the beginning of a test's id below tests/. * stands for any text.
TESTS: dict[str, dict[str, str]] = {
    NINTH: {
        "broker/celery/test_batches.py::test_lost_confirms_repeat_only_*[False": "It expects doubled jobs.",
    },
}
