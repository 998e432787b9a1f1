"""Each queue limit is exact, and the rejection names it (Z-1). `test_accounts` covers the user limits."""

import pytest

from sybline import limits
from sybline.state_machine.commands import Bind, LeaseMessages, SetQueueAccess
from sybline.state_machine.replies import Done, Reason, Rejected
from tests.support.replicas import Replicas


@pytest.fixture
def replicas() -> Replicas:
    return Replicas()


def test_dead_letter_queues_count_toward_the_limit_on_the_number_of_queues(
    replicas: Replicas, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "QUEUES_MAX", 3)
    replicas.declare("a", dead_letter=True)
    refused = Rejected(Reason.LIMIT, "queues", (3,))
    assert replicas.declare("b", dead_letter=True) == refused
    assert replicas.machine.queue_count() == 2
    assert replicas.declare("b") == Done()
    assert replicas.declare("c") == refused
    assert replicas.declare("b") == Done(changed=False)


def test_bindings_are_limited_in_total_and_per_key(replicas: Replicas, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "BINDINGS_MAX", 4)
    monkeypatch.setattr(limits, "QUEUES_PER_KEY_MAX", 2)
    replicas.declare("a", key="k")
    replicas.declare("b", key="k")
    of_a_key = Rejected(Reason.LIMIT, "queues of a routing key", (2,))
    assert replicas.declare("c", key="k") == of_a_key
    assert replicas.machine.queue("c") is None
    replicas.declare("c")
    assert replicas.apply(Bind(replicas.root, "c", "k")) == of_a_key
    assert replicas.apply(Bind(replicas.root, "c", "k2")) == Done()
    in_all = Rejected(Reason.LIMIT, "bindings", (4,))
    assert replicas.apply(Bind(replicas.root, "c", "k3")) == in_all
    assert replicas.declare("d") == in_all
    assert replicas.apply(Bind(replicas.root, "c", "k2")) == Done(changed=False)


def test_consumer_at_its_unacked_message_limit_can_fetch_again_only_after_an_ack(
    replicas: Replicas, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "LEASED_PER_CONSUMER_MAX", 3)
    replicas.declare("q")
    sent = replicas.publish("q", 5)
    assert replicas.fetch(replicas.root, "q", 2) == sent[:2]
    assert replicas.fetch(replicas.root, "q") == sent[2:3]
    fetch = LeaseMessages(replicas.root, "q", 1, 1_000, 1_000)
    assert replicas.apply(fetch) == Rejected(Reason.LIMIT, "leased messages of a session", (3,))
    assert replicas.fetch(replicas.root, "q", repeated=True) == sent[:3]
    replicas.settle(replicas.root, "q", sent[:2])
    assert replicas.fetch(replicas.root, "q") == sent[3:]


def test_consumers_per_queue_are_limited(replicas: Replicas, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "CONSUMERS_PER_QUEUE_MAX", 1)
    replicas.declare("q")
    sent = replicas.publish("q", 2)
    replicas.fetch(replicas.root, "q", 1)
    other = replicas.session("other")
    fetch = LeaseMessages(other, "q", 1, 1_000, 1_000)
    assert replicas.apply(fetch) == Rejected(Reason.LIMIT, "consumers of a queue", (1,))
    assert replicas.fetch(replicas.root, "q") == sent[1:]


def test_access_list_length_is_limited(replicas: Replicas, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "ACCESS_LIST_ENTRIES_MAX", 2)
    replicas.declare("q")
    long = SetQueueAccess(replicas.root, "q", (), ("a", "b", "c"))
    assert replicas.apply(long) == Rejected(Reason.LIMIT, "entries of an access list", (2,))
    assert replicas.machine.access_list("q") == ((), ())
