"""An error while a command is checked changes nothing. An error during mutation is fatal (C-9)."""

from typing import Any, get_args

import pytest

from sybline.state_machine import machine as module
from sybline.state_machine.commands import AnyCommand, Bind, Purge
from sybline.state_machine.meta import Meta
from sybline.state_machine.replies import AnyReply, Moved, Reason, Rejected
from tests.support.replicas import Replicas


class Defect(Exception):
    """An unexpected exception."""


@pytest.fixture
def replicas() -> Replicas:
    replicas = Replicas()
    replicas.declare("q")
    replicas.publish("q", 3)
    return replicas


def failing_decision(error: BaseException) -> Any:
    def decide(state: Any, meta: Meta, command: Any) -> AnyReply:
        raise error

    return decide


def failing_change(error: BaseException) -> Any:
    def decide(state: Any, meta: Meta, command: Any) -> Any:
        def change() -> AnyReply:
            raise error

        return change

    return decide


def test_exception_during_validation_gives_an_internal_error_reply_and_changes_nothing(
    replicas: Replicas, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(module._HANDLERS, Bind, failing_decision(Defect("met at last")))
    before = replicas.counts("q")
    reply = replicas.apply(Bind(replicas.root, "q", "poison"))
    assert reply == Rejected(Reason.INTERNAL, "Defect")
    assert replicas.machine.internal_errors == 1
    assert replicas.counts("q") == before
    assert replicas.machine.vhost(0).queues_of("poison") is None
    assert replicas.apply(Purge(replicas.root, "q")) == Moved(3)


def test_retry_of_an_internal_error_gets_the_stored_reply(replicas: Replicas, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(module._HANDLERS, Bind, failing_decision(Defect()))
    command = Bind(replicas.root, "q", "poison")
    first = replicas.apply(command, origin=9, sequence=1, answered_below=1)
    monkeypatch.undo()
    assert replicas.apply(command, origin=9, sequence=1, answered_below=1) == first
    assert replicas.machine.vhost(0).queues_of("poison") is None


def test_exception_while_a_command_modifies_the_state_propagates(
    replicas: Replicas, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(module._HANDLERS, Bind, failing_change(Defect()))
    with pytest.raises(Defect):
        replicas.apply(Bind(replicas.root, "q", "poison"))


@pytest.mark.parametrize("error", [MemoryError(), RecursionError()])
def test_memory_and_recursion_errors_propagate_instead_of_becoming_replies(
    replicas: Replicas, monkeypatch: pytest.MonkeyPatch, error: BaseException
) -> None:
    monkeypatch.setitem(module._HANDLERS, Bind, failing_decision(error))
    with pytest.raises(type(error)):
        replicas.apply(Bind(replicas.root, "q", "poison"))


def test_every_command_has_a_handler() -> None:
    assert set(get_args(AnyCommand)) == set(module._HANDLERS)
