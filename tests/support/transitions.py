"""Random configurations, and a check that no state on the way between two loses a message that both keep."""

import asyncio
import contextlib
import os
import random
from collections.abc import Iterator
from functools import partial
from itertools import product
from typing import Any

import pytest

from sybline.state_machine import commands as c
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.meta import Meta
from tests.support.api_server import Api
from tests.support.checkpoints import Checkpoint
from tests.support.replicas import batch, frame

SEEDS = range(first := int(os.environ.get("SEED") or 1), first + int(os.environ.get("N") or 3))
QUEUES, STREAM, EXCHANGES, KEYS = ("q0", "q1", "q2"), "s", ("x0", "x1", "x2"), ("a", "b")
_PUBLISHED = 3
# The limits to lower, so that the changes cannot take effect together.
CONDITIONS: dict[str, dict[str, int]] = {
    "one batch": {},
    "too many changes": {"sybline.limits.CHANGES_PER_BATCH_MAX": 1},
    "slow matching": {"sybline.limits.BATCH_MATCHING_STEPS_MAX": 1, "sybline.limits.ENTRY_MATCHING_STEPS_MAX": 1},
}


def set_condition(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Lower the limits of a condition."""
    for limit, value in CONDITIONS[name].items():
        monkeypatch.setattr(limit, value)


def tick_while_policies_are_pending(api: Api) -> None:
    """Do what a leader does, without its delay."""

    def tick() -> None:
        while api.log.machine.vhost(0).has_pending_policy_changes:
            api.log.apply(c.Tick())

    api.log.on_applied(partial(asyncio.get_running_loop().call_soon, tick))


def random_state(rng: random.Random) -> dict[str, Any]:
    """Return the content of a definitions file."""

    def some(**choices: tuple[Any, ...]) -> dict[str, Any]:
        return {key.replace("_", "-"): rng.choice(values) for key, values in choices.items() if rng.random() < 0.4}

    def limits() -> dict[str, Any]:
        return some(message_ttl=(1_000, 900_000), max_length=(1, 100), dead_letter_exchange=EXCHANGES)

    def policy(apply_to: str, names: tuple[str, ...], definition: dict[str, Any]) -> dict[str, Any]:
        pattern = rng.choice((".*", *names))
        return {"pattern": pattern, "apply_to": apply_to, "priority": rng.randrange(3), "definition": definition}

    queues: dict[str, Any] = {
        name: {
            "type": "classic",
            "arguments": {f"x-{key}": value for key, value in limits().items()},
            "routing_keys": [name, *rng.sample(KEYS, rng.randrange(2))],
        }
        for name in rng.sample(QUEUES, rng.randint(2, 3))
    }
    exchanges: dict[str, Any] = {name: {"kind": "direct"} for name in rng.sample(EXCHANGES, rng.randint(2, 3))}
    for name, exchange in exchanges.items():
        others = tuple(each for each in exchanges if each != name)
        ends = [*({"queue": each} for each in queues), *({"exchange": each} for each in others)]
        bindings = [end | {"routing_key": key} for end, key in product(ends, KEYS) if rng.random() < 0.25]
        exchange |= {"bindings": bindings, **some(alternate=others)}
    queues[STREAM] = {"type": "stream", "arguments": some(x_max_age=("1s", "1Y")), "routing_keys": [STREAM]}
    policies = [
        *(policy("queues", QUEUES, limits() | some(expires=(1_000,)) or {"max-length": 100}) for _ in range(3)),
        *(policy("streams", (), {"max-age": age}) for age in ("1s", "1Y")),
        policy("exchanges", EXCHANGES, {"alternate-exchange": rng.choice(EXCHANGES)}),
    ]
    named = {f"p{number}": each for number, each in enumerate(rng.sample(policies, rng.randint(1, 6)))}
    return {"queues": queues, "exchanges": exchanges, "policies": named}


@contextlib.contextmanager
def checking_every_step(api: Api) -> Iterator[None]:
    """Check the state after each log entry of the block. Copies of it get the publishes, and a minute of ticks."""
    api.log.apply(batch(api.admin, (STREAM, b"history")))
    states = [Checkpoint(api.log.machine)]
    api.log.on_applied(lambda: states.append(Checkpoint(api.log.machine)))
    yield
    for exchange, key in product(("", *EXCHANGES), KEYS):
        publish = frame(api.admin, *[(key, b"new")] * _PUBLISHED, exchanges=(exchange,))
        old, *between, new = (_count_kept(each.load(), publish) for each in (*states, states[-1]))
        for (step, kept), name in product(enumerate(between, 1), old):
            assert kept[name] >= min(old[name], new[name]), f"after entry {step}, {name} loses {exchange}/{key}"


def _count_kept(machine: StateMachine, publish: c.Enqueue) -> dict[str, int]:
    """Grace periods are ended, as by a low disk, so that they hide no mistake."""
    ending, now_ms = c.EndGracePeriods(tuple(machine.stream_numbers()), machine.now_ms), machine.now_ms
    for after_ms, command in ((0, ending), (0, publish), *((ms, c.Tick()) for ms in (1_000, 2_000, 3_000, 60_000))):
        machine.apply(Meta(machine.applied_index + 1, 1, now_ms + after_ms, 0, 0, 0), command)
    kept = dict.fromkeys(QUEUES, 0) | {each.name: each.ready + each.retained for each in machine.queue_stats()}
    # Dead letters can bring a queue further copies of the same messages.
    return kept | {"every queue": min(_PUBLISHED, max(kept[name] for name in QUEUES))}
