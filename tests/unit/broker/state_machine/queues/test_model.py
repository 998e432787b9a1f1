"""The state machine has the replies and the contents of the model in `queue_model`, whatever the commands."""

import os
import re
from random import Random

import pytest
from msgspec.structs import replace

from sybline.queue_options import BY_NAME, FEATURE_FIELDS
from sybline.state_machine.queues import flow_control
from tests.simulation.queue_model.comparison import RarelyRestarted
from tests.simulation.queue_model.message import UnspecifiedError
from tests.simulation.queue_model.sequences import ALL, FOCUSES, TARGETS, Sequence, random_retention, with_later_options
from tests.support.delivery_options import random_features
from tests.support.replicas import Replicas
from tests.support.repository import tracked

FIRST_SEED, SEQUENCES = int(os.environ.get("FLOW_SEED") or 0), int(os.environ.get("FLOW_N") or 24)


def test_model_reads_every_queue_option_and_sequences_vary_it() -> None:
    """Job figures are counted outside the log, so the model's rule for them is that they have no effect."""
    rules = "".join(
        path.read_text() for path in tracked("tests/simulation/queue_model/*.py") if path.stem != "sequences"
    )
    assert BY_NAME.keys() - re.findall(r"\.(\w+)", rules) == {"job_figures", "job_history_ms"}
    drawn = [with_later_options(rng, random_features(rng, TARGETS), ALL) for rng in map(Random, range(200))]
    drawn += [replace(drawn[0], **random_retention(rng)) for rng in map(Random, range(20))]
    constant = {each.name for each in FEATURE_FIELDS if len({getattr(one, each.name) for one in drawn}) == 1}
    assert constant == set()


@pytest.mark.slow
@pytest.mark.parametrize("focus", FOCUSES)
def test_state_machine_matches_the_documented_model(focus: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(flow_control, "SWEPT_PER_TICK_MAX", 4)
    deliveries = unfinished = 0
    for seed in range(FIRST_SEED, FIRST_SEED + SEQUENCES):
        sequence = Sequence(rng := Random(seed), focus, RarelyRestarted if seed % 6 else Replicas)
        try:
            sequence.run(rng)
        except UnspecifiedError:
            unfinished += 1
        except Exception as error:  # It is raised again, with the context to reproduce it.
            print(*sequence.comparison.history, sep="\n")
            error.add_note(f"repeat it with: make test SUITE=flow K=documented_model SEED={seed} N=1")
            raise
        deliveries += sum(each.counters.delivered for each in sequence.replicas.machine.queue_stats())
    print(f"{SEQUENCES:,} sequences from seed {FIRST_SEED} agree on {deliveries:,} deliveries; {unfinished} end early")
    assert deliveries >= 5 * (SEQUENCES - 1)
    assert unfinished <= 1 + SEQUENCES // 2
