"""The cases of unique jobs that need a hand on the log: resends, clocks, several routing keys, and old definitions."""

import pytest
from msgspec import structs

from sybline.state_machine import commands as c
from sybline.state_machine.declared.queue_definition import QueueDefinition
from sybline.state_machine.declared.stored_options import QueueFeatures
from sybline.state_machine.metadata.headers import join_headers
from sybline.state_machine.queues import uniqueness
from sybline.state_machine.queues.structures import digest_table
from sybline.state_machine.replies import Done, Enqueued, PartlyEnqueued, Reason
from tests.support.replicas import Replicas, frame, header_set, publish


def declare(log: Replicas, name: str, *, size: int = 1_000, key: str = "", **options) -> None:
    assert (
        log.apply(c.DeclareQueue(log.root, name, key or name, size, -1, False, 0, QueueFeatures(**options))) == Done()
    )


def keyed(log: Replicas, *messages: tuple[str, str], **fields) -> c.EnqueueFrame:
    """Return a publish of (routing key, unique key) pairs."""
    headers = join_headers((1, header_set({"x-deduplication-header": key})) for _, key in messages)
    return frame(log.root, *[(routing_key, b"job") for routing_key, _ in messages], headers=headers, **fields)


def is_stored(log: Replicas, key: str) -> bool:
    return isinstance(log.apply(keyed(log, ("q", key))), Enqueued)


def test_resent_frame_gets_its_first_reply_and_is_no_duplicate_of_itself() -> None:
    log = Replicas()
    declare(log, "q", unique_until="ack")
    first = keyed(log, ("q", "a"), producer=b"p", sequence=1)
    second = keyed(log, ("q", "b"), ("q", "a"), producer=b"p", after=1, sequence=3)
    log.apply(first)
    reply = log.apply(second)
    assert [each.refused.values for each in reply.keys] == [(1, 2)]
    assert (type(log.apply(first)), log.apply(second)) == (Enqueued, reply)
    assert (log.stats("q").ready, log.stats("q").counters.refused) == (2, {"duplicate": 1})


def test_parts_of_a_frame_keep_their_own_duplicates_even_if_they_look_alike() -> None:
    log = Replicas()
    declare(log, "q", unique_until="ack")
    for after, key in ((0, "a"), (2, "b")):
        part = keyed(log, ("q", key), ("q", key), producer=b"p", after=after, sequence=after + 2)
        reply = log.apply(c.EnqueuePart(**structs.asdict(part), part_of=4))
    assert [(each.after, each.sequence) for each in reply.rejected] == [(0, 2), (2, 4)]


def test_rejected_message_takes_no_key_from_a_later_one_with_another_routing_key() -> None:
    log = Replicas()
    declare(log, "q", unique_until="ack")
    declare(log, "full", size=1, key="both")
    log.publish("both")
    log.apply(c.Bind(log.root, "q", "both"))
    reply = log.apply(keyed(log, ("both", "k"), ("q", "k")))
    assert [(each.key_number, each.refused.reason) for each in reply.keys] == [(0, Reason.QUEUE_FULL)]
    assert log.stats("q").ready == 1


def test_skipped_message_takes_no_key() -> None:
    log = Replicas()
    declare(log, "q", size=1, overflow="skip", unique_for_ms=60_000)
    reply = log.apply(keyed(log, ("q", "a"), ("q", "b"), ("q", "b"), ("q", "b")))
    assert [(each.refused.reason, each.stored) for each in reply.keys] == [(Reason.SKIPPED, 1)]
    log.apply(c.Purge(log.root, "q"))
    assert [is_stored(log, key) for key in "ab"] == [False, True]


def test_moved_messages_are_never_dropped_and_each_takes_the_key() -> None:
    log = Replicas()
    declare(log, "q", unique_until="ack")
    log.apply(c.EnqueueMigrated(**structs.asdict(keyed(log, *[("q", "k")] * 3)), queue="q"))
    log.settle(log.root, "q", log.fetch(log.root, "q", 2))
    assert (log.stats("q").ready, is_stored(log, "k")) == (1, False)


def test_parked_dead_letter_frees_its_key() -> None:
    log = Replicas()
    declare(log, "q", unique_until="ack", dead_letter_routing_key="nowhere")
    assert is_stored(log, "k")
    log.discard(log.root, "q", log.fetch(log.root, "q"))
    assert (log.stats("q").parked, is_stored(log, "k")) == (1, True)


def test_key_is_free_at_its_exact_time_and_ticks_delete_it_in_batches(monkeypatch) -> None:
    monkeypatch.setattr(uniqueness, "DELETED_PER_TICK_MAX", 4)
    monkeypatch.setattr(digest_table, "CHUNK_ROWS", 3)
    log = Replicas()
    declare(log, "q", unique_for_ms=5_000)
    log.apply(keyed(log, *[("q", str(number)) for number in range(10)]))
    log.now_ms += 4_999
    assert not is_stored(log, "0")
    log.now_ms += 1
    assert is_stored(log, "0")
    assert (log.tick(1_000), log.stats("q").unique_keys) == (3, 1)
    assert not is_stored(log, "0")


def test_key_that_is_taken_after_a_step_back_of_the_clock_lasts_no_longer() -> None:
    log = Replicas()
    declare(log, "q", unique_for_ms=5_000)
    log.apply(c.SetClock(0))
    log.apply(c.SetClock(3_600_000))
    assert is_stored(log, "ahead")
    log.apply(c.SetClock(0))
    assert is_stored(log, "k")
    log.tick(5_000)
    assert is_stored(log, "k")


def test_step_back_of_the_clock_moves_a_queue_s_deletion_before_that_of_another() -> None:
    log = Replicas()
    declare(log, "q", unique_for_ms=5_000)
    declare(log, "other", unique_for_ms=60_000)
    for offset_ms, queue, key in ((0, "other", "a"), (3_600_000, "q", "b"), (0, "q", "c")):
        log.apply(c.SetClock(offset_ms))
        log.apply(keyed(log, (queue, key)))
    log.tick(7_000)
    assert log.stats("q").unique_keys == 0


def test_frame_that_would_make_too_many_runs_is_rejected(monkeypatch) -> None:
    monkeypatch.setattr("sybline.limits.PUBLISHED_RUNS_MAX", 2)
    log = Replicas()
    declare(log, "q", unique_until="ack")
    reply = log.apply(keyed(log, *[("q", key) for key in "abc"]))
    assert isinstance(reply, PartlyEnqueued)
    assert (reply.keys[0].refused.reason, log.stats("q").ready) == (Reason.BATCH_TOO_MIXED, 0)


def test_argument_that_release_0_6_stored_as_unknown_stays_without_effect() -> None:
    stored = b'{"x-max-unacked":1,"x-unique-until":"anything"}'
    definition = QueueDefinition(type="classic", arguments=stored, has_flow_arguments=True)
    assert definition.options_from_arguments == {"max_unacked": 1}


def send(log: Replicas, queue: str, messages: int = 1, by: c.Caller | None = None, **rule):
    headers = header_set({"x-deduplication-header": "k"} | {f"x-unique-{name}": each for name, each in rule.items()})
    return log.apply(frame(by or log.root, *[(queue, b"job")] * messages, headers=join_headers([(messages, headers)])))


@pytest.mark.parametrize(
    ("options", "rule"),
    [({"unique_until": "ack"}, {}), ({"unique_for_ms": 60_000}, {}), ({}, {"until": "ack"}), ({}, {"for": 60_000})],
    ids=str,
)
def test_key_holds_behind_delay_queues_and_a_retry_passes(options: dict, rule: dict) -> None:
    log = Replicas()
    declare(log, "q", **options)
    for name, target in (("second", "q"), ("first", "second"), ("other", "q")):
        declare(log, name, message_ttl_ms=1_000, dead_letter_routing_key=target)
    send(log, "first", 3, **rule)
    log.tick(1_000)
    log.tick(1_000)
    for name in ("q", "other"):
        send(log, name, **rule)
    log.tick(1_000)
    assert (log.stats("q").ready, log.stats("other").counters.removed) == (1, {"duplicate": 1})
    send(log, "other", retry=True, **rule)
    log.tick(1_000)
    assert log.stats("q").ready == 2


def test_failed_message_is_no_duplicate_when_it_expires() -> None:
    log = Replicas()
    declare(log, "q", unique_for_ms=60_000, dead_letter_routing_key="wait")
    declare(log, "wait", message_ttl_ms=1_000, dead_letter_routing_key="q")
    send(log, "wait")
    log.give_back(log.root, "wait", log.fetch(log.root, "wait"))
    send(log, "q")
    log.discard(log.root, "q", log.fetch(log.root, "q"))
    log.tick(1_000)
    assert log.stats("q").ready == 2


def test_permission_to_publish_does_not_allow_a_replacement() -> None:
    log = Replicas()
    declare(log, "q", unique_until="ack")
    producer = log.user("shop", "PRODUCER")
    assert isinstance(send(log, "q", by=producer), Enqueued)
    [rejection] = send(log, "q", by=producer, replace=True).keys
    assert (rejection.refused.reason, log.stats("q").counters.published) == (Reason.FORBIDDEN, 1)


def test_retry_and_replacement_pass_the_limit_of_keys(monkeypatch) -> None:
    monkeypatch.setattr("sybline.limits.UNIQUE_KEYS_MAX", 1)
    log = Replicas()
    declare(log, "q", unique_until="ack", unique_for_ms=60_000)
    for rule in ({}, {"retry": True}, {"replace": True}):
        assert isinstance(send(log, "q", **rule), Enqueued)
    assert (log.stats("q").ready, log.stats("q").unique_keys) == (1, 1)


def test_priorities_count_in_the_backlog_of_a_group_after_the_upgrade() -> None:
    log = Replicas(version=7)
    declare(log, "q", max_priority=9, group_max_unacked=3)
    ids = [publish(log, "q", c.DeliveryOptions(group="acme", priority=each)) for each in (0, 5, 9)]
    log.apply(c.RaiseVersion(8))
    assert log.fetch(log.root, "q") == ids[::-1]
