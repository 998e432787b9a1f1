"""The adaptive default prefetch."""

from sybline.client.prefetch import ADAPTIVE_PREFETCH_MAX, Prefetch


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
