"""Mutation tests: the simulator detects each disabled safety rule with a recorded seed."""

import inspect

import pytest

from tests.simulation.mutation import Mutation
from tests.simulation.mutation_table import MUTATIONS
from tests.simulation.mutations import find, known_seeds

pytestmark = pytest.mark.simulation
OTHER_RUNS = 120  # when the product has changed so that the known run no longer meets the rule


@pytest.mark.slow
@pytest.mark.parametrize("mutation", MUTATIONS, ids=[m.rule for m in MUTATIONS])
def test_simulator_detects_each_disabled_raft_rule(mutation: Mutation) -> None:
    known = known_seeds().get(mutation.rule)
    assert find(mutation, [known] if known else [], OTHER_RUNS) is not None


def test_every_mutation_changes_todays_source() -> None:
    for change in (each for mutation in MUTATIONS for each in mutation.changes):
        found = inspect.getattr_static(change.owner, change.function)
        before = (function := getattr(found, "fget", found)).__code__
        with change.applied():
            assert function.__code__ != before


def test_mutated_function_is_restored_when_the_mutation_context_exits() -> None:
    mutation = MUTATIONS[0]
    change = mutation.changes[0]
    before = vars(change.owner)[change.function].__code__
    with mutation.applied():
        assert vars(change.owner)[change.function].__code__ is not before
    assert vars(change.owner)[change.function].__code__ is before
