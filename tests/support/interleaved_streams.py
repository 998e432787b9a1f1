"""A state with streams that got their messages in turn. It bypasses apply, so that millions take seconds."""

from sybline import limits
from sybline.state_machine.checkpoints.pages import ReadPage
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.meta import Meta
from sybline.state_machine.streams.segments import Run
from tests.support.queue_definitions import stream_declaration
from tests.support.replicas import Replicas

PER_ENTRY = 100


def build_streams(streams: int, messages: int) -> tuple[StateMachine, range]:
    """Return the machine, and a range with all positions. Each message is a run."""
    log = Replicas()
    machine, first = log.machine, 10_000
    for number in range(streams):
        machine.apply(Meta(machine.applied_index + 1, 1, log.now_ms), stream_declaration(log.root, f"s{number}"))
    queues, end = list(machine._state.streams.values()), (first + messages // PER_ENTRY + 1) * limits.BATCH_MESSAGES_MAX
    for number, queue in enumerate(queues):
        own = range(number, messages, streams)
        for at in own:
            index = first + at // PER_ENTRY
            run = Run(index * limits.BATCH_MESSAGES_MAX + at % PER_ENTRY, 1, 100, 100, 0, None)
            queue.history.append(run, index, 0, queue.options, (0, 0, 0))
        queue.account_for_retained(len(own), 100 * len(own), 0)
        queue.last_key = end
    return machine, range(first * limits.BATCH_MESSAGES_MAX, end)


def save(machine: StateMachine, read_page: ReadPage) -> dict[int, bytes]:
    """Return the pages of a checkpoint, which evicts the closed segments."""
    capture, pages = machine.begin_checkpoint(1, read_page), {}
    while not capture.is_whole:
        pages.update(capture.collect(1 << 20))
    capture.end(saved=True)
    return pages
