"""The error texts of all queues share one budget (N-10)."""

import gc
import tracemalloc

import pytest

from sybline import limits
from sybline.state_machine import commands as c
from sybline.state_machine import versions
from sybline.state_machine.checkpoints.pages import Paged
from sybline.state_machine.queues.structures.error_texts import NOT_KEPT, ErrorTexts
from sybline.state_machine.vhosts.names import principal_of
from tests.support.replicas import FOR_EVER_MS, Replicas, consumer_named, ranges_of, token_named

BUDGET = 40_000
AFTER_TICKS = BUDGET * 3 // 4


@pytest.fixture(autouse=True)
def small_budget(monkeypatch):
    monkeypatch.setattr(limits, "ALL_ERRORS_BYTES_MAX", BUDGET)


def long_texts(count):
    return [f"KeyError: {number:0>490}…" for number in range(count)]


def fail(log, queue, texts, by=None):
    """Dead-letter one new message for each text."""
    by = by or log.root
    log.apply(c.DeclareQueue(by, queue, queue, 10_000, 1, True))
    log.publish(queue, len(texts), by=by)
    pairs = zip(log.fetch(by, queue, len(texts)), texts, strict=True)
    log.apply(c.ConsumerBatch(tuple(c.RejectWithError(by, queue, ranges_of([id_]), text) for id_, text in pairs)))


def kept(log, queue):
    return [each.error for each in log.machine.peek(f"{queue}-dlq", 0)]


def used(log):
    return sum(each.error_text_bytes for each in log.machine.queue_stats())


def trimmed(log):
    return sum(each.trimmed_error_texts for each in log.machine.queue_stats())


def test_burst_without_ticks_stays_within_the_budget_keeps_every_message_and_counts_what_it_trims():
    log, texts = Replicas(), long_texts(100)
    for queue in "abc":
        fail(log, queue, texts)
    found = [text for queue in "abc" for text in kept(log, queue)]
    assert AFTER_TICKS < used(log) <= BUDGET
    assert (len(found), found[0], found[99], found[-1]) == (300, texts[0], "KeyError: …", "")
    assert trimmed(log) == sum(text not in texts for text in found)


def test_largest_queue_keeps_only_the_types_of_its_oldest_errors_to_make_room_for_others():
    log, texts = Replicas(), long_texts(34)
    fail(log, "large", texts)
    for _ in range(2):
        fail(log, "small", texts[:3])
        log.tick()
    assert (kept(log, "small"), used(log) <= AFTER_TICKS) == (texts[:3] * 2, True)
    assert kept(log, "large") == ["KeyError: …"] * trimmed(log) + texts[trimmed(log) :]
    assert 0 < trimmed(log) < len(texts)


def test_virtual_host_with_many_small_queues_pays_before_the_largest_queue_of_another():
    log, texts = Replicas(), long_texts(12)
    log.apply(c.PutVhost(log.root, "noisy", c.VhostSettings()))
    epoch, number = log.machine.credential("root").epoch, log.machine.vhost_number("noisy")
    log.apply(c.OpenSession("root", epoch, token_named("n"), consumer_named("n"), FOR_EVER_MS, vhost=number))
    noisy = c.Caller(principal_of("root", number), consumer_named("n"))
    fail(log, "quiet", texts)
    for queue in "abcde":
        fail(log, queue, texts[:5], noisy)
        log.tick()
    assert (kept(log, "quiet"), trimmed(log) > 0) == (texts, True)


@pytest.mark.parametrize(
    ("texts", "oldest"),
    [
        pytest.param(long_texts(60), "KeyError: …", id="long"),
        pytest.param([f"order {number} failed" for number in range(150)], NOT_KEPT, id="without a type"),
        pytest.param(["Timeout"] * 900, "", id="all the same", marks=pytest.mark.slow),
    ],
)
def test_ticks_trim_a_state_of_version_7_after_the_upgrade(texts, oldest):
    log = Replicas(version=7)
    for queue in "ab":
        fail(log, queue, texts)
    assert (log.tick(), used(log) > BUDGET) == (0, True)
    log.apply(c.RaiseVersion(versions.ERROR_BUDGET))
    log.tick()
    assert BUDGET // 4 < used(log) <= AFTER_TICKS
    assert [(len(kept(log, queue)), kept(log, queue)[0]) for queue in "ab"] == [(len(texts), oldest)] * 2


@pytest.mark.parametrize("command", [c.Purge, c.DeleteQueue])
def test_removed_messages_free_their_part(command):
    log, texts = Replicas(), long_texts(30)
    fail(log, "a", texts)
    log.apply(c.DeleteQueue(log.root, "a"))
    log.apply(command(log.root, "a-dlq"))
    fail(log, "b", texts)
    assert (log.tick(), kept(log, "b")) == (0, texts)


@pytest.mark.slow
@pytest.mark.parametrize("left_of", [1, 100])
@pytest.mark.parametrize("pattern", ["Timeout", "E: {}", "KeyError: {:0>490}😀"])
def test_texts_take_no_more_memory_than_is_counted_also_after_most_have_left(pattern, left_of):
    tracemalloc.start()
    try:
        errors = ErrorTexts(Paged())
        for key in range(6_000):
            errors.add(key, 1, pattern.format(key))
        for key in range(0, 6_000, left_of):
            errors.forget(key + 1, key + left_of)
        gc.collect()
        taken = tracemalloc.get_traced_memory()[0]
    finally:
        tracemalloc.stop()
    assert errors.memory_bytes / 2 < taken < errors.memory_bytes + 10_000
