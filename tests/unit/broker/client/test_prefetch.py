"""The adaptive default prefetch."""

import pytest

from sybline.client.consuming.prefetch import ADAPTIVE_PREFETCH_MAX, Prefetch


def handle(supply: Prefetch, *, each_s: float, rounds: int) -> int:
    """Process all prefetched messages for several rounds, and return the resulting prefetch."""
    now_s = 0.0
    for _ in range(rounds):
        supply.on_delivery(supply.messages, now_s)
        now_s += supply.messages * each_s
        supply.on_starved(0, now_s)
    return supply.messages


def test_prefetch_adapts_to_the_processing_speed() -> None:
    supply = Prefetch(None)
    assert handle(supply, each_s=0.06, rounds=10) == 1
    assert handle(supply, each_s=0.0001, rounds=10) == ADAPTIVE_PREFETCH_MAX
    assert handle(supply, each_s=1.0, rounds=10) == 1
    assert handle(Prefetch(7), each_s=0.0001, rounds=10) == 7


@pytest.mark.parametrize(("each_s", "regained"), [(0.1, 50), (2, 8), (40, 1)])
def test_fixed_prefetch_returns_after_a_timeout_as_far_as_the_program_keeps_up(each_s: float, regained: int) -> None:
    prefetch = Prefetch(50)
    prefetch.on_expired(60)
    assert handle(prefetch, each_s=each_s, rounds=10) == regained


def test_program_that_holds_a_batch_gets_more_after_a_timeout() -> None:
    prefetch = Prefetch(50)
    prefetch.on_expired(60)
    prefetch.on_starved(20, 0)
    assert prefetch.messages > 20
