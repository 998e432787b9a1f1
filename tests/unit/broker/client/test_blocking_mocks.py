"""Applications can mock the blocking client."""

import inspect
from unittest.mock import Mock

from sybline.client.blocking import BlockingBroker


def test_a_mocked_blocking_method_returns_a_value_instead_of_a_coroutine():
    broker = Mock(spec=BlockingBroker)
    broker.purge.return_value = 3
    assert broker.purge("q") == 3
    assert not inspect.iscoroutinefunction(inspect.unwrap(BlockingBroker.purge))
