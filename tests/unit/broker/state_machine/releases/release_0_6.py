"""What release 0.6.0 does where state version 7 has another rule."""

from sybline.state_machine import commands as c
from sybline.state_machine.replies import Moved
from tests.unit.broker.state_machine.releases.script import before


@before("ACKS_OF_DELETED")
def purge_leaves_no_trace_of_a_leased_message(log):
    log.queue("q")
    log.publish("q")
    log.fetch(log.root, "q")
    assert log.do(c.Purge(log.root, "q", include_leased=True)) == Moved(1)


@before("TERM_STARTS")
def first_command_of_a_term_leaves_no_trace(log):
    log.queue("q")


@before("LASTING_TOTALS")
def publish_to_two_queues_and_their_deletion_leave_no_totals(log):
    log.queue("a", "key")
    log.queue("b", "key")
    log.publish("key")
    for name in "ab":
        log.do(c.DeleteQueue(log.root, name))
