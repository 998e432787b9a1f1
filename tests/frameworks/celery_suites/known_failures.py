"""A plugin of pytest for the suite of Celery: the tests that are left out or known to fail, and why."""

import os

import pytest

# By a part of the test's id.
LEFT_OUT = (
    "test_worker.py::test_run_worker",  # connects to another host
    "test_report_with_multiserver_result_backend",  # names other hosts
)
SLOW = "times out on two cores, with Redis as the broker too"
MAY_FAIL = {
    "test_chain_to_a_chord_with_large_header": SLOW,
    "test_large_group_pipeline": SLOW,
    "fail_multiple_on_body_failure": SLOW,
    "test_chord_header_id_duplicated": "publishes a property that JSON cannot hold; fails with Redis too",
    "sent_event_respects_publish_retry": "patches a channel's basic_publish, which setup replaces for confirms",
}
LATE_ACKS = "expects that a running task is acked already"
REVOKES_FIRST = "revokes a stamp and then sends its task, which is a new job"
IN_REDIS = "expects a subscription in Redis"
RUNS_ON = "a cancelled task is REVOKED at once, even if it runs on"
FAILING_WITH_SETUP = {
    "test_Inspect::test_active": LATE_ACKS,
    "test_Inspect::test_query_task": LATE_ACKS,
    "test_Inspect::test_scheduled": "a countdown waits in the broker, and not in the worker",
    "test_tasks::test_revoked_by_headers_simple_canvas": REVOKES_FIRST,
    "test_tasks::test_revoked_by_headers_complex_canvas": REVOKES_FIRST,
}
FAILING_WITH_RESULTS = {
    "test_chord::test_chord_on_error": "reads the chord's keys in Redis",
    "test_task_redis_result_backend::test_asyncresult_forget_cancels_subscription": IN_REDIS,
    "test_task_redis_result_backend::test_asyncresult_get_cancels_subscription": IN_REDIS,
    "test_tasks::test_revoke_keeps_state_of_task_started_elsewhere[STARTED]": RUNS_ON,
    "test_tasks::test_revoke_keeps_state_of_task_started_elsewhere[PROGRESS]": RUNS_ON,
}


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    left_out = [item for item in items if any(part in item.nodeid for part in LEFT_OUT)]
    config.hook.pytest_deselected(items=left_out)
    items[:] = [item for item in items if item not in left_out]
    for item in items:
        for part, reason in MAY_FAIL.items():
            if part in item.nodeid:
                item.add_marker(pytest.mark.xfail(reason=reason, strict=False))
        failing = FAILING_WITH_SETUP | (FAILING_WITH_RESULTS if os.environ.get("RESULTS") else {})
        reason = failing.get(item.nodeid.partition("::")[2], "")
        if reason and config.pluginmanager.has_plugin("tests.frameworks.celery_suites.with_setup"):
            item.add_marker(pytest.mark.xfail(reason=reason, strict="complex" not in item.name))  # It has subtests.
