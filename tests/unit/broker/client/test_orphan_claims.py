"""A worker ends each claim of an orphan once, whatever its result backend does."""

from collections.abc import Callable
from operator import call
from unittest.mock import Mock

import pytest

from sybline.client.amqp_workers import orphan_claims
from sybline.client.amqp_workers.leases import WorkerLeases


def test_hanging_backend_keeps_no_orphan_and_stores_no_late_failure(monkeypatch) -> None:
    waiting, kept, poll, end_claim = list[Callable[[], object]](), list[bool](), Mock(), Mock()
    held = orphan_claims.HeldOrphans(WorkerLeases(), waiting.append, call)
    held.take({}, lambda keep_claim: kept.append(keep_claim()) is None, end_claim)
    held.tick(poll)
    assert (poll.called, end_claim.called) == (False, False)
    monkeypatch.setattr(orphan_claims, "_RELEASE_AFTER_S", -1)
    held.tick(poll)
    assert not poll.called
    waiting.pop()()
    held.tick(poll)
    end_claim.assert_called_once_with(is_stored=False)
    assert (kept, poll.call_count) == ([False], 1)


def test_error_releases_the_orphan() -> None:
    held, poll, end_claim = orphan_claims.HeldOrphans(WorkerLeases(), call, call), Mock(), Mock()
    with pytest.raises(LookupError):
        held.take({}, Mock(side_effect=LookupError), end_claim)
    held.tick(poll)
    end_claim.assert_called_once_with(is_stored=False)
    assert poll.called
