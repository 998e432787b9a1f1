"""A file or a resource asks for the dead-letter queue of a queue that exists already (Q-10)."""

import pytest

from sybline.definitions.model import Definitions
from sybline.definitions.queues import plan_queues

QUEUE = {"routing_keys": ["q"], "messages": 5, "bytes": 0, "deliveries": 3}


@pytest.mark.parametrize("of_worker", [{}, {"q-dlq": {"routing_keys": [], "messages": 9, "bytes": 0}}])
def test_plan_adds_it_to_the_queue_and_sets_its_limit(of_worker):
    current = Definitions({"q": QUEUE}, {}, {}, {}, job_dead_letters=of_worker)
    wanted = Definitions({"q": QUEUE | {"dead_letters": True}, "q-dlq": {"messages": 7}}, {}, {}, {})
    first, *_, last = (each.request for each in plan_queues(current, wanted))
    assert (first.name, first.dead_letters) == ("q", True)
    assert (last.name, last.options.max_messages) == ("q-dlq", 7)
