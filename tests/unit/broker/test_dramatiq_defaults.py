"""What a dramatiq worker does if its queue cannot get the job defaults."""

from contextlib import nullcontext
from contextvars import copy_context
from unittest.mock import MagicMock

import pytest
from dramatiq.errors import ConnectionClosed
from pika.exceptions import ChannelClosedByBroker

from sybline.dramatiq import SyblineBroker
from sybline.dramatiq.headers import is_worker_consumer


@pytest.mark.parametrize("queues", [None, {"mail": {}}, {"mail": {"rate_limit": "1/s"}}])
def test_denied_defaults_stop_only_a_worker_that_has_limits(queues, caplog, monkeypatch) -> None:
    connection, channel = MagicMock(), MagicMock()
    monkeypatch.setattr(SyblineBroker, "connection", property(lambda _: connection, None, lambda _: None))
    monkeypatch.setattr(SyblineBroker, "channel", channel)
    broker = SyblineBroker(queues=queues)
    connection._impl.params.virtual_host = "/"
    channel.queue_declare.side_effect = ChannelClosedByBroker(403, "ACCESS_REFUSED")
    (worker := copy_context()).run(is_worker_consumer.set, True)
    has_limits = bool(queues and queues["mail"])
    with pytest.raises(ConnectionClosed, match="ACCESS_REFUSED") if has_limits else nullcontext():
        worker.run(broker._set_job_defaults, "mail")
    assert ("ACCESS_REFUSED" in caplog.text) == (not has_limits)
