"""Where this program may differ from a release, and why.

A behaviour may change only if the old one contradicted that release's manual, lost or doubled a job, or leaked data or
permissions. A test may also be left out because it examines a private name or a text for people, or has a race of its
own.
"""

# This module also runs in the trees of releases, which do not know themselves.
EIGHTH, NINTH, TENTH = "3cdee376", "3406f906", "2a800be87"

BREAK = "0.9.0 broke this, and no behaviour serves both releases; docs/stability.md names it."
RESTORED = "0.9.0 contradicted its promise that programs of 0.8.0 keep working."
BROKEN = "0.10.0 contradicted its promise that programs of 0.9.0 keep working."
TRACED = "Under OpenTelemetry's instrumentation of pika, it doubled unique jobs, ran delayed ones at once, or raised."
PRIVATE = "It calls a private name that is gone."
REWORDED = "It looks for texts of the console that now speak of jobs. Today's test has the same steps."
BACKLOG = "0.8.0 gave different backlogs for equal rates, such as 50/s and 3000/m."
LOST_RETRIES = "0.8.0 lost the retries of a unique task on a worker without `setup`."
LEAK = "0.8.0 let a user read the failed jobs of a queue that was closed to that user."

# By release: a difference in the comparison, as `key of a note: the release's value -> today's`. * stands for any text.
NOTES: dict[str, dict[str, str]] = {
    TENTH: {
        "state of the task behind a stalled link: FAILURE -> SUCCESS": BROKEN,
        "error callbacks of the task behind a stalled link: 1 -> 0": BROKEN,
        "runs of interrupted: 4 -> 2": "It doubled jobs.",
        "jobs of * beneath a hook: 0 -> 1": BROKEN,
        "jobs of * under a tracer * ours: * -> *": TRACED,
        "jobs of three accounts behind a partial: 1 -> 3": "It lost jobs.",
        "direct reply: * -> quoted": BROKEN,
        "send of * over a slow link: * -> stored": BROKEN,
        "test of *: * -> passed": BROKEN,
        "runs of * revoked before a restart: 0 -> 1": "It ignored Celery's setting, which now gives 0.9.0's behaviour.",
        "runs of a stamp that a reply has named: 0 -> 1": "It let a user revoke tasks who could send no command.",
    },
    NINTH: {
        "test with a routed job *: failed -> passed": "0.10.0 changed this, and docs/stability.md names it.",
        "jobs of * under a tracer * ours: * -> *": TRACED,
        "jobs behind a timer: 3 -> 1": RESTORED,
        "jobs of one account behind a time limit: 3 -> 1": RESTORED,
        "drop beside a part of a chord: False -> True": RESTORED,
        "result of an expired unique task: PENDING -> REVOKED": RESTORED,
        "result of an expired unique actor: ResultMissing -> ResultFailure": RESTORED,
        "hooks of lapsed: * -> *, task_revoked": RESTORED,
        "apply in eager mode: TypeError -> ran": RESTORED,
        "runs of two schedulers with their own tick: doubled -> single": "It doubled jobs.",
    },
    EIGHTH: {
        "jobs of * under a tracer * ours: * -> *": TRACED,
        "jobs of three accounts behind a partial: 1 -> 3": "It lost jobs.",
        "jobs of three tenants for one document: 1 -> 3": BREAK,
        "runs nine hours late: 0 -> 1": BREAK,
        "signals for five stored tasks: 5 -> more": BREAK,
        "access to the dead letters of a * queue: allowed -> denied": LEAK,
        "* of retrie*: * -> *": LOST_RETRIES,
        "stalled: 1 -> 0": LOST_RETRIES,
        "hooks of *: * -> *with a delay*": "It hid a message's delay from dramatiq's hooks.",
        "drop after an expiry: True -> False": "It lost the new job, because the expired one never runs.",
        "dead letters of an expired unique task: 0 -> 1": "It lost the job that stood for the dropped calls.",
        "calls of an own tick: False -> True": "It skipped the application's code, which 0.9.0 promises to call.",
        "backlog at a rate limit: 50 -> 3000": BACKLOG,
        "resources beside a memory limit: * -> *100m*": "It dropped the default of a value that the user had not set.",
    },
}

# By release: the beginning of a test's id below tests/. * stands for any text.
TESTS: dict[str, dict[str, str]] = {
    TENTH: {
        "broker/amqp/test_numbered_publishes.py::test_wrong_header": (
            "It demands the last position for a header, which failed every send of 0.9.0's programs under a tracer."
        ),
        "integration/jobs/test_django_shop.py::test_shop_drops_duplicate_reports": REWORDED,
    },
    EIGHTH: {
        "broker/celery/test_setup.py::test_setting_that_loads_late": PRIVATE,
        "broker/celery/test_setup.py::test_wrong_option_stops": PRIVATE,
        "broker/celery/test_setup.py::test_aborted_last_attempt": PRIVATE,
        "broker/celery/test_setup.py::test_another_broker": PRIVATE,
        "broker/celery/test_setup.py::test_chord_has_the_first_tenant": PRIVATE,
        "broker/celery/test_events.py::test_first_event": PRIVATE,
        "broker/celery/test_events.py::test_s*_worker_": PRIVATE,
        "broker/celery/test_beat.py::test_occurrence_is_caught_up_for_an_hour": BREAK,
        "features/test_flow_control.py::test_conflicting_rate_limits": BACKLOG,
        "features/test_group_limits.py::test_backlog_for_autoscaling": BACKLOG,
        "broker/amqp/test_delayed_exchange.py::test_burst_for_unique*[True": "Its cancel missed waiting jobs.",
        "broker/client/test_error_texts.py::test_exception_of_a_block*[True": (
            "An error's text is for people. It begins as before, and 0.9.0 promises the frames after that."
        ),
        "integration/jobs/test_celery_workers.py::test_every_task": (
            "It gave up a task that one worker did not know, so a rollout lost it. 0.9.0 promises 15 minutes."
        ),
        "integration/test_beats.py::test_entries_of_django": (
            "It bypassed django-celery-beat, which clears the last run of a disabled row. 0.9.0 promises not to."
        ),
    },
    NINTH: {
        "integration/test_poison_jobs.py::test_poison_job_goes_alone": (
            "Its own supervisor can miss SIGTERM during a fork, and then hangs. Today's test has the same assertions."
        ),
        "broker/celery/test_worker_start.py::test_manual_names_every_patch": (
            "It compares a private list with that release's manual."
        ),
        "broker/celery/test_batches.py::test_lost_confirms_repeat_only_*[False": "It expects doubled jobs.",
        "broker/celery/test_beat.py::test_class_with_its_own_loop_or_storage*[tick": (
            "It expects the warning that several such schedulers double their jobs, which they no longer do."
        ),
    },
}
