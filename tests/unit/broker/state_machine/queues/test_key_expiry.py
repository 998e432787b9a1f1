"""With `x-unique-expires`, a waiting message frees its key at a time, and stays in its queue."""

import pytest

from sybline.state_machine import commands as c
from sybline.state_machine.metadata.unique_rules import check_rule_headers
from sybline.state_machine.replies import Enqueued
from sybline.state_machine.versions import KNOWN
from tests.support.checkpoints import Checkpoint
from tests.support.replicas import header_set
from tests.unit.broker.state_machine.releases.script import Script

KEY = {"x-deduplication-header": "k", "x-unique-until": "ack"}
EXPIRING = KEY | {"x-unique-expires": 1_000}


@pytest.fixture
def log():
    (log := Script(KNOWN)).queue("q", dlq=True)
    yield log
    log.machine.check_invariants()


def is_free(log):
    return isinstance(log.send("q", headers=KEY), Enqueued)


@pytest.mark.parametrize("delay_ms", [0, 500, 5_000])
def test_key_is_free_from_its_time_on_even_after_a_restart(log, delay_ms):
    log.send("q", headers=EXPIRING, delay_ms=delay_ms)
    log.tick(900)
    log.machine = Checkpoint(log.machine).load()
    assert not is_free(log)
    log.tick(100)
    assert [is_free(log), is_free(log)] == [True, False]
    log.tick(5_000)
    assert len(log.ids("q")) == 2


def test_running_job_keeps_its_key_until_it_is_requeued(log):
    log.send("q", headers=EXPIRING)
    running = log.fetch(log.root, "q")
    log.tick(2_000)
    assert not is_free(log)
    log.give_back(log.root, "q", running)
    assert is_free(log)


def test_delivery_of_an_expired_job_does_not_take_its_key_again(log):
    log.send("q", headers=EXPIRING)
    log.tick(2_000)
    assert log.fetch(log.root, "q")
    assert is_free(log)


@pytest.mark.parametrize("ttl_ms", [500, 1_500])
def test_time_follows_a_job_through_a_delay_queue(log, ttl_ms):
    log.queue("delay", message_ttl_ms=ttl_ms, dead_letter_routing_key="q")
    log.send("delay", headers=EXPIRING)
    for _ in range(4):
        log.tick(500)
    assert len(log.ids("q")) == 1
    assert is_free(log)


def test_time_of_a_purged_job_frees_no_later_one(log):
    log.send("q", headers=EXPIRING)
    log.do(c.Purge(log.root, "q"))
    assert is_free(log)
    log.tick(2_000)
    assert not is_free(log)


@pytest.mark.parametrize("value", ["soon", -1, 10**15])
def test_invalid_time_is_rejected(value):
    with pytest.raises(ValueError, match="x-unique-expires: it must be a whole number of milliseconds"):
        check_rule_headers(header_set(KEY | {"x-unique-expires": value}))
