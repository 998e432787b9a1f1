"""TTLs, queue expiry and retention while a restore has suspended them."""

from sybline.state_machine import commands as c
from sybline.state_machine.declared.stored_options import QueueFeatures
from sybline.state_machine.replies import Reason
from tests.support.queue_definitions import stream_declaration
from tests.support.replicas import Replicas, reason_of


def test_suspending_expiry_pauses_message_ttl_queue_expiry_and_stream_retention_until_resumed() -> None:
    log = Replicas()
    log.apply(stream_declaration(log.root, "s", "k", retention_ms=1_000, retention_bytes=1))
    for name, options in (("timed", QueueFeatures(message_ttl_ms=1_000)), ("unused", QueueFeatures(expires_ms=1_000))):
        log.apply(c.DeclareQueue(log.root, name, "k", 100, -1, dead_letter=False, features=options))
    log.publish("k", 3)
    log.apply(c.SuspendExpiry())
    log.tick(3_600_000)
    found = [
        each[1:] for number in log.machine.queue_names() for each in log.machine.count_expiring(number, log.now_ms)
    ]
    assert found == [("s", "retention", 3), ("timed", "TTL", 3), ("unused", "queue expiry", 3)]
    assert log.fetch(log.root, "timed"), "consumers get the expired messages"
    assert log.machine.needs_low_disk_cap_change(is_held=True), "its retention no longer bounds the stream"
    assert reason_of(log.apply(c.ResumeExpiry(log.user("ann", "CONSUMER")))) is Reason.FORBIDDEN
    log.apply(c.ResumeExpiry(log.root))
    log.tick(3_600_000)
    assert {each.name: each.ready + each.retained for each in log.machine.queue_stats()} == {"s": 0, "timed": 0}
