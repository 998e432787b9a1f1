"""Leases that enter the log with a publish. The tests of consume streams show them at work."""

from unittest.mock import Mock

from sybline.api.piggyback import PiggybackedLeases
from sybline.state_machine.commands import Caller, Enqueue, EnqueueRun


def test_messages_of_a_peers_command_that_have_no_routing_key_are_not_counted() -> None:
    leases, take, add = PiggybackedLeases(lambda: Mock(queues_of=lambda key: (key,))), Mock(return_value=2), Mock()
    leases.offer("q", take)
    leases.proposed(
        Enqueue(Caller("user", b"c"), ("q",), (EnqueueRun(0, 2, 1), EnqueueRun(7, 1, 1)), memoryview(b"abc"))
    )
    leases.leaving(add)
    take.assert_called_once_with(2, add)
