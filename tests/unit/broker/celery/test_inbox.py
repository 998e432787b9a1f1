"""The inbox that buffers messages for the thread of a kombu connection."""

import socket
from unittest.mock import Mock

import pytest
from sybline.celery.transport.inbox import Inbox
from sybline.celery.transport.leases import Lease, Subscription


def lease(*, is_lost: bool = False) -> Mock:
    return Mock(spec=Lease, is_lost=is_lost)


@pytest.mark.parametrize("is_lost", [False, True])
def test_buffered_message_is_not_dispatched_if_its_consumer_was_cancelled_or_its_lease_was_lost(is_lost: bool) -> None:
    """Otherwise the worker would run a task that its queue delivers again."""
    inbox, subscription, arrived, deliver = Inbox(), Subscription("tasks", Mock()), lease(is_lost=is_lost), Mock()
    inbox._put(subscription, arrived, deliver)
    subscription.is_cancelled = not is_lost
    inbox.dispatch(0)
    arrived.settle.assert_called_once()
    deliver.assert_not_called()


def test_only_one_buffered_message_is_dispatched_per_event_loop_callback() -> None:
    """A solo worker sends its late acks in that turn."""
    inbox, loop, deliver = Inbox(), Mock(), Mock()
    inbox.watch(loop)
    for _ in range(2):
        inbox._put(Subscription("tasks", Mock()), lease(), deliver)
    readable, on_readable = loop.add_reader.call_args.args
    for dispatched in (1, 2):
        assert readable.recv(1, socket.MSG_PEEK)
        on_readable()
        assert deliver.call_count == dispatched
    inbox.close()


def test_a_message_that_comes_after_the_connection_closed_is_not_an_error() -> None:
    inbox = Inbox()
    inbox.watch(Mock())
    inbox.close()
    inbox._put(Subscription("tasks", Mock()), lease(), Mock())
