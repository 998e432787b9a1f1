"""Bindings that differ only in their AMQP arguments (R-10)."""

import pytest

from sybline import limits
from sybline.state_machine.commands import AddBinding, DeclareQueue, RaiseVersion, RemoveBinding
from sybline.state_machine.replies import Done, Reason
from tests.support.replicas import Replicas

BINDING = ("amq.direct", "k", "q", False)


def bound(version: int) -> Replicas:
    replicas = Replicas(version=version)
    replicas.apply(DeclareQueue(replicas.root, "q", "q", 10, 0, False))
    assert replicas.apply(AddBinding(replicas.root, *BINDING)) == Done()
    return replicas


def routes_after_unbind(replicas: Replicas, arguments: bytes | None) -> bool:
    replicas.apply(RemoveBinding(replicas.root, *BINDING, arguments))
    return bool(replicas.machine.vhost(0).queues_of("k", "amq.direct"))


def test_binding_remains_until_every_argument_set_is_unbound() -> None:
    replicas = bound(4)
    assert [replicas.apply(AddBinding(replicas.root, *BINDING, b"a")) for _ in range(2)] == [Done(), Done(False)]
    assert [routes_after_unbind(replicas, each) for each in (b"other", b"", b"", b"a")] == [True, True, True, False]


def test_non_amqp_unbind_removes_all_argument_sets() -> None:
    replicas = bound(4)
    replicas.apply(AddBinding(replicas.root, *BINDING, b"a"))
    assert not routes_after_unbind(replicas, None)


def test_binding_from_before_state_version_4_is_removed_by_an_unbind_with_unknown_arguments() -> None:
    replicas = bound(3)
    replicas.apply(RaiseVersion(4))
    assert replicas.apply(AddBinding(replicas.root, *BINDING)) == Done(changed=False)
    replicas.apply(AddBinding(replicas.root, *BINDING, b"new"))
    assert [routes_after_unbind(replicas, each) for each in (b"new", b"old")] == [True, False]


@pytest.mark.parametrize("limit", ["BINDING_VARIANTS_MAX", "BINDINGS_MAX"])
def test_each_binding_argument_set_counts_toward_the_binding_limits(
    limit: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    replicas = bound(4)
    monkeypatch.setattr(limits, limit, 3)
    replies = [replicas.apply(AddBinding(replicas.root, *BINDING, b"%d" % number)) for number in range(3)]
    assert (replies[0], replies[-1].reason) == (Done(), Reason.LIMIT)
