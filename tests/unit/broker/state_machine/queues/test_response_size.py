"""A fetch leases as many messages as fit in a response, but at least one (Z-3)."""

import pytest

from sybline import limits
from sybline.state_machine.queues.leases.response_capacity import encoded_bytes
from tests.support.replicas import Replicas, batch

SMALL, LARGE = b"s" * 100, b"L" * 2_000
ANSWER_BYTES = 1_000


@pytest.fixture
def replicas() -> Replicas:
    replicas = Replicas()
    replicas.declare("q")
    return replicas


def publish(replicas: Replicas, *bodies: bytes) -> None:
    replicas.apply(batch(replicas.root, *(("q", body) for body in bodies)))


def fetch(replicas: Replicas, amount: int = 100, *, repeated: bool = False) -> list[int]:
    return replicas.fetch(replicas.root, "q", amount, answer_bytes=ANSWER_BYTES, repeated=repeated)


def test_response_stops_before_the_message_that_exceeds_its_limit(replicas: Replicas) -> None:
    publish(replicas, *[SMALL] * 20)
    assert len(fetch(replicas)) == ANSWER_BYTES // encoded_bytes(len(SMALL))


def test_oversized_message_is_returned_alone(replicas: Replicas) -> None:
    publish(replicas, LARGE, LARGE, SMALL)
    first = fetch(replicas)
    assert len(first) == 1
    assert fetch(replicas, repeated=True) == first, "what is leased comes first, and it fills the answer"
    replicas.settle(replicas.root, "q", first)
    second = fetch(replicas)
    assert len(second) == 1
    replicas.give_back(replicas.root, "q", second)
    assert fetch(replicas) == second, "a returned one comes alone as well"


def test_large_message_after_small_ones_goes_in_the_next_response(replicas: Replicas) -> None:
    publish(replicas, SMALL, LARGE)
    small = fetch(replicas)
    assert len(small) == 1
    replicas.settle(replicas.root, "q", small)
    assert len(fetch(replicas)) == 1


def test_state_machine_accepts_a_body_of_the_maximum_size(replicas: Replicas) -> None:
    publish(replicas, bytes(limits.BODY_BYTES_MAX))
    assert replicas.counts("q") == (1, 0, 0)
