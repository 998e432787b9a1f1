"""Every change of the state is preceded by `mark_dirty()`, and a test fails without any one of those calls.

A checkpoint that begins before a change and is written after it must have the earlier state, and the incremental one
that follows must have the whole new state. The lease scheduler relies on the same calls.
"""

import ast
import sys
from collections import defaultdict
from functools import cache
from unittest import mock

import pytest

from sybline.state_machine import versions
from sybline.state_machine.checkpoints.checkpoint import UnreadableCheckpoint
from sybline.state_machine.checkpoints.pages import Paged
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.queues.queue import Queue
from tests.support.checkpoints import PageStore
from tests.support.code_edits import find_places, replaced
from tests.support.command_log import build_log
from tests.unit.broker.state_machine.dirty_cases import CASES
from tests.unit.broker.state_machine.releases.script import Script, load_scenarios

pytestmark = pytest.mark.slow
SEEDS, LENGTH = range(1, 7), 400
CALLS = find_places(
    lambda node: [node] if isinstance(node, ast.Call) and ast.unparse(node).endswith(".mark_dirty()") else []
)


class CheckedScript(Script):
    """Checks each change, or only the one with the number `only`."""

    def __init__(self, is_written_first, only=None):
        self.is_written_first, self.only, self.changes = is_written_first, only, 0
        self.changed = {}
        super().__init__(versions.KNOWN)

    def begin_at(self, version):
        Script.__init__(self, version)

    apply_unchecked = Script.apply

    def apply(self, command):
        return self.change(lambda: self.apply_unchecked(command))

    def read_supplies(self):
        """Return what the lease scheduler reads of each queue."""
        machine = self.machine
        return {
            key: (
                machine.lease_scheduling_info(key).ready,
                machine.active_consumer(key),
                queue.leased.messages,
                queue.options,
            )
            for key, queue in machine._state.queues.items()
            if queue.coverage is None  # A job history has no consumers.
        }

    def change(self, change, *, is_consistent=True):
        self.changes += 1
        if self.only not in (None, self.changes):
            return change()
        before, disk, running = self.machine.dump(), PageStore(), self.machine.begin_checkpoint(1)
        if self.is_written_first:  # Otherwise the first checkpoint could save a change for the second.
            disk.write(running)
        supplies = self.read_supplies()
        self.machine.watch_queues(self.changed)
        self.changed.clear()
        result = change()
        now = self.read_supplies()
        missed = {key for key, supply in supplies.items() if now.get(key) != supply} - self.changed.keys()
        assert not missed, f"the scheduler would not notice change {self.changes}"
        disk.write(running)
        assert disk.load().dump() == before, f"change {self.changes} has reached a checkpoint that began before it"
        disk.write(incremental := self.machine.begin_checkpoint(running.next_page))
        assert not is_consistent or disk.load().dump() == self.machine.dump(), f"change {self.changes} was not saved"
        for capture in (incremental, running):
            capture.end(saved=False)  # All parts are dirty again, so the next capture too has to encode each of them.
        return result


def replaying(build):
    def steps(script):
        script.machine = StateMachine()
        for entry in build():
            script.change(lambda entry=entry: script.machine.apply(*entry))

    return steps


STEPS = {
    **{each.__name__: each for each in CASES},
    **{f"seed {seed}": replaying(cache(lambda seed=seed: build_log(seed, LENGTH))) for seed in SEEDS},
    **{each.name: replaying(cache(each.run)) for each in load_scenarios() if not (each.lowered or each.is_long)},
}


@cache
def run_and_trace(name, is_written_first):
    """Run the steps, and return for each call the changes in which it was the first to mark a part."""
    script, found, mark_dirty = None, defaultdict(dict), Paged.mark_dirty

    def tracing(part):
        if part.page and script is not None:
            caller = sys._getframe(2 if isinstance(part, Queue) else 1)  # A queue overrides the method.
            found[caller.f_code.co_filename, caller.f_lineno][script.changes] = None
        mark_dirty(part)

    with mock.patch.object(Paged, "mark_dirty", tracing):
        script = CheckedScript(is_written_first)
        STEPS[name](script)
    return found


@pytest.mark.parametrize("is_written_first", [False, True])
@pytest.mark.parametrize("name", STEPS)
def test_checkpoints_around_each_change_have_the_states_before_and_after_it(name, is_written_first):
    run_and_trace(name, is_written_first)  # `CheckedScript.change` has the assertion.


def test_a_check_fails_without_each_call():
    """This is one test, so that only one process of a parallel run needs the traces."""

    def fails(name, only):
        try:
            for is_written_first in (False, True):
                STEPS[name](CheckedScript(is_written_first, only))
        except AssertionError, LookupError, ValueError, UnreadableCheckpoint:  # The state is wrong, or impossible.
            return True
        return False

    traces, unnoticed = {name: run_and_trace(name, False) for name in STEPS}, []
    for call in CALLS:
        changes = [(name, each) for name, trace in traces.items() for each in trace[str(call.path), call.node.lineno]]
        with replaced(call, None):
            noticed_by = next((each for each in changes if fails(*each)), None)
        if noticed_by is None or fails(*noticed_by):
            unnoticed.append(str(call))
    print(len(CALLS), "calls")
    assert unnoticed == [], "add a case to dirty_cases.py, or remove the call if the part is always marked before"
