"""Changing the limits of a queue in use with ConfigureQueue (Q-9)."""

from sybline.state_machine.commands import ConfigureQueue
from sybline.state_machine.replies import Done, Reason, Rejected
from tests.support.replicas import Replicas, batch, reason_of


def configure(replicas: Replicas, queue: str, size: int, retry_limit: int = 3) -> None:
    assert replicas.apply(ConfigureQueue(replicas.root, queue, size, retry_limit, 0)) == Done()


def test_raised_length_limit_accepts_more_messages_and_a_lowered_one_drops_none() -> None:
    replicas = Replicas()
    replicas.declare("q", size=1)
    replicas.publish("q")
    one_more = batch(replicas.root, ("q", b"body"))
    assert reason_of(replicas.apply(one_more)) is Reason.QUEUE_FULL
    configure(replicas, "q", 2)
    replicas.publish("q")
    configure(replicas, "q", 1)
    assert replicas.counts("q") == (2, 0, 0)
    assert reason_of(replicas.apply(one_more)) is Reason.QUEUE_FULL


def test_redeclaration_accepts_original_or_current_limits_and_reports_conflicts() -> None:
    replicas = Replicas()
    replicas.declare("q", size=1)
    configure(replicas, "q", 7)
    configure(replicas, "q", 8)
    for size in (1, 8):
        assert replicas.declare("q", size=size) == Done(changed=False)
    assert replicas.declare("q", size=7) == Rejected(Reason.QUEUE_EXISTS, "q", ("size", 8, 7))
    assert replicas.stats("q").size == 8


def test_enlarged_dead_letter_queue_accepts_blocked_dead_letters_and_ignores_an_attempt_limit() -> None:
    replicas = Replicas()
    replicas.declare("q", size=2, dead_letter=True)
    for _ in range(2):
        replicas.publish("q", 2)
        replicas.discard(replicas.root, "q", replicas.fetch(replicas.root, "q"))
    assert (replicas.counts("q"), replicas.counts("q-dlq")) == ((0, 0, 2), (2, 0, 0))
    configure(replicas, "q-dlq", 9, retry_limit=1)
    assert (replicas.counts("q"), replicas.counts("q-dlq")) == ((0, 0, 0), (4, 0, 0))
    assert replicas.stats("q-dlq").retry_limit == -1
