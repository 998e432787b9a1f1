"""Where this program may differ from the last release, and why.

A behaviour may change only if the old one contradicted that release's manual, lost or doubled a job, or leaked data or
permissions. A test may also be left out because it examines a private name or a text for people, has a race of its own,
starts an older release, or depends on the Python or the libraries of its time.
"""

OLDER = "It starts a release before 0.11.0, whose programs need not work any longer."

# A difference in the comparison, as `key of a note: the release's value -> today's`. * stands for any text.
NOTES: dict[str, str] = {}

# The beginning of a warning that today's libraries give to the release's own test code.
WARNINGS = ("Passing a key that is not a jwt.Key",)

# The beginning of a test's id below tests/. * stands for any text.
TESTS: dict[str, str] = {
    "frameworks/jobs/test_beats.py::test_scheduler*release_0_8": OLDER,
    "frameworks/jobs/test_celery.py::test_celery_transport_interoperates_with_earlier_releases": OLDER,
    "frameworks/jobs/test_celery.py::test_an_application_works_with_a_member_of_release_0_2_0": OLDER,
    "frameworks/jobs/test_celery.py::test_result_can_be_polled_after_a_blocking_get": (
        "It forks with warnings as errors, where Python 3.15 raises its own warning. Today's test has the same steps."
    ),
    "frameworks/jobs/test_celery_history.py::test_release_0_8": OLDER,
    "integration/amqp/test_amqp_drain.py::test_job_on_a_member_of_release_0_6": OLDER,
    "unit/broker/celery/test_worker_start.py::test_own_transport_rejects_an_old_celery": (
        "It calls a private check for Celery 5.4, which the package no longer supports."
    ),
}
