"""A retry is no duplicate even without a mark (F-22), and a key finds its job even without a rule (F-23)."""

from base64 import b64decode

import pytest
from celery import Celery
from dramatiq import Message
from kombu.utils.json import dumps

from sybline import limits
from sybline.state_machine import commands as c
from sybline.state_machine.metadata.header_values import digest_of_key
from sybline.state_machine.metadata.headers import shared_headers
from tests.support.replicas import frame, header_set
from tests.unit.broker.state_machine.releases.script import ReplicatedScript

KEY = {"x-deduplication-header": "k"}
ARGUMENTS = {"retries": 3}  # They are no counter.


def send_task(retries, protocol=2):
    """Return the envelope that Celery hands to a transport like sybline://."""
    app = Celery(broker="memory://", set_as_current=False, task_protocol=protocol)
    app.send_task("sync", kwargs=ARGUMENTS, retries=retries, queue="counted")
    with app.connection_for_write() as connection:
        return connection.default_channel._get("counted")


FRAMEWORKS = {
    "Celery over AMQP": lambda n: (b"[]", send_task(n)["headers"]),
    "Celery over sybline://": lambda n: (dumps(send_task(n)).encode(), {}),
    "Celery's protocol 1": lambda n: (b64decode(send_task(n, 1)["body"]), {}),
    "dramatiq": lambda n: (Message("q", "sync", (), ARGUMENTS, {"retries": n}).encode(), {}),
    "taskiq": lambda n: (b"{}", {"task_name": "sync", "_retries": n}),
}


@pytest.fixture
def log():
    made = ReplicatedScript()
    made.queue("q", unique_until="ack", unique_for_ms=60_000)
    made.queue("delay", message_ttl_ms=1_000, dead_letter_routing_key="q")
    made.send("q", headers=KEY)
    return made


def count_arrivals(log, queue, body, headers):
    """Publish alone and in a batch, which take different paths."""
    before, command = log.ids("q"), frame(log.root, (queue, body), headers=shared_headers(header_set(KEY | headers)))
    log.do(command)
    log.do(c.EnqueueBatch((command,)))
    log.tick(2_000)
    return len(log.ids("q")) - len(before)


@pytest.mark.parametrize("queue", ["q", "delay"])
@pytest.mark.parametrize("framework", FRAMEWORKS)
def test_retry_of_a_framework_is_kept_and_a_first_attempt_is_dropped(log, framework, queue):
    assert [count_arrivals(log, queue, *FRAMEWORKS[framework](n)) for n in (0, 1, 10)] == [0, 2, 2]


def test_retry_is_found_among_duplicates_with_the_same_headers(log):
    log.send("q", [FRAMEWORKS["dramatiq"](n)[0] for n in (0, 0, 1, 0, 12)], headers=KEY)
    assert [each % limits.BATCH_MESSAGES_MAX for each in log.ids("q")[1:]] == [2, 4]


@pytest.mark.parametrize(
    ("headers", "kept"),
    [
        ({"x-retry-count": 1}, 2),
        ({"Attempts": "2"}, 2),
        ({"x-death": [{"queue": "delay"}]}, 2),
        ({"x-retry-count": 0}, 0),
        ({"max-retries": 3}, 0),
    ],
    ids=str,
)
def test_counter_of_a_program_marks_a_retry_only_in_a_delay_queue(log, headers, kept):
    assert [count_arrivals(log, queue, b"job", headers) for queue in ("q", "delay")] == [0, kept]


def test_job_that_enters_a_delay_queue_while_it_runs_is_a_retry_unless_its_framework_denies_that(log):
    log.fetch(log.root, "q")
    assert count_arrivals(log, "delay", *FRAMEWORKS["Celery over AMQP"](0)) == 0
    assert count_arrivals(log, "delay", b"job", {}) == 2


@pytest.mark.parametrize("way", [{}, {"delay_ms": 9_000}, {"delay_ms": 9_000, "exchange": "later"}], ids=str)
def test_jobs_without_a_rule_are_all_kept_until_they_are_replaced_or_cancelled(log, way):
    log.queue("plain")
    log.delayed_exchange("later", "plain")
    place = "amq.delayed.later" if "exchange" in way else "plain"
    for rule, waiting in (({}, 1), ({}, 2), ({"x-unique-until": "ack"}, 3), ({"x-unique-replace": True}, 1), ({}, 2)):
        log.send("plain", headers=KEY | rule, **way)
        assert len(log.ids(place)) == waiting
    assert log.do(c.CancelByKey(log.root, place, digest_of_key(b"k"))).count == 2


def test_publish_that_is_too_large_for_its_keys_to_be_listed_is_stored(log, monkeypatch):
    monkeypatch.setattr(limits, "PUBLISHED_RUNS_MAX", 5)
    log.queue("plain")
    log.send("plain", (b"job",) * 100, headers=KEY)
    assert (len(log.ids("plain")), log.do(c.CancelByKey(log.root, "plain", digest_of_key(b"k"))).count) == (100, 0)
