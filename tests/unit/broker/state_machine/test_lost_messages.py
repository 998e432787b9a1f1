"""Discarding lost messages removes exactly those, whichever state they are in."""

import random

import pytest
from msgspec import structs

from sybline.state_machine import commands as c
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.queues import lost_messages
from sybline.state_machine.replies import Moved
from sybline.state_machine.results import rules as results
from tests.support.checkpoints import restarted
from tests.support.command_log import CommandLog
from tests.support.queue_definitions import stream_declaration
from tests.support.replicas import Replicas


def live(machine):
    runs = machine.live_bodies(0, 1 << 60, 1 << 30)
    return [first + at for first, count in zip(runs.positions, runs.counts, strict=True) for at in range(count)]


def test_discarding_lost_stream_messages_is_idempotent_and_does_not_change_offsets():
    log = Replicas()
    log.apply(stream_declaration(log.root, "s"))
    sent, number = log.publish("s", 5), log.machine.queue_number("s")
    assert log.machine.find_messages_in_log_range(number, (sent[1], sent[3])) == ([], [(1, 3)])
    command = c.DiscardLost(log.root, number, ((sent[1], sent[3]),), (), 2)
    assert [log.apply(command), log.apply(command)] == [Moved(2), Moved(0)]
    assert live(restarted(log.machine)) == [sent[0], *sent[3:]]
    assert log.machine.stream(number).next_offset == 5


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(12))
def test_discarding_lost_messages_leaves_all_other_message_bodies_referenced(seed):
    machine, rng = StateMachine(), random.Random(seed)
    for meta, command in CommandLog(seed).write(600):
        machine.apply(meta, command)
        if meta.index < 400 or meta.index % 10 or not (before := live(machine)):
            continue
        lost, copy = rng.sample(before, len(before) // 3 + 1), restarted(machine)
        bodies, state = tuple((each, each + 1) for each in lost), copy._state
        state.begin_entry(structs.replace(meta, index=meta.index + 1))
        for number in [*copy.queue_names()] * 2:  # A discard can make room for a parked dead letter.
            found = [copy.find_messages_in_log_range(number, each) for each in bodies]
            ids, offsets = (sum(len(each[kind]) for each in found) for kind in (0, 1))
            command = c.DiscardLost(None, number, bodies, (), offsets)
            assert lost_messages._discard(state, state.numbers[number], command) == Moved(ids + offsets)
        results.discard_lost(state, bodies)
        copy.check_invariants()
        assert set(live(restarted(copy))) == set(before) - set(lost)
