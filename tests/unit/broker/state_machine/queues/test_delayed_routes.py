"""A replacement deletes on both sides of a delayed exchange, so it needs the permission for both (R-14, F-23)."""

import pytest

from sybline.state_machine import commands as c
from sybline.state_machine.commands import Permission
from sybline.state_machine.declared.declarations import write_declaration
from sybline.state_machine.metadata.headers import join_headers
from sybline.state_machine.replies import Reason
from tests.support.replicas import Replicas, frame, header_set


@pytest.mark.parametrize(("old_ms", "new_ms", "allowed"), [(0, 5_000, "amq.delayed.later"), (5_000, 0, "q")])
def test_replacement_deletes_nothing_where_its_user_may_not_purge(old_ms, new_ms, allowed):
    replicas = Replicas()
    replicas.declare("q")
    root, declaration = replicas.root, write_declaration({"x-delayed-type": "direct"})
    replicas.apply(c.DeclareExchange(root, "later", "direct", declaration=declaration))
    replicas.apply(c.AddBinding(root, "later", "q", "q"))
    permissions = Permission("PurgeQueue", (allowed,), ()), Permission("SubmitBatchedMessages", ("*",), ())
    replicas.apply(c.ReplaceRole(root, "half", "", permissions))
    headers = join_headers([(1, header_set({"x-deduplication-header": "k", "x-unique-replace": True}))])
    for caller, delay_ms in ((root, old_ms), (replicas.user("ann", "half"), new_ms)):
        marks = (c.DeliveryOptions(delay_ms=delay_ms),)
        reply = replicas.apply(
            frame(caller, ("q", b"1"), exchanges=("later",), headers=headers, delivery_options=marks)
        )
    assert (reply.keys[0].refused.reason, reply.keys[0].refused.values) == (Reason.FORBIDDEN, ("PurgeQueue",))
    assert [each.name != allowed for each in replicas.machine.queue_stats() if each.ready + each.scheduled] == [True]
