"""What the package exports."""

import ast
import copy
import importlib.metadata
import inspect
import pickle
from pathlib import Path
from typing import Any

import pytest

import sybline
import sybline.testing

EXCEPTIONS = [name for name in dir(sybline) if name.endswith("Error")]


def test_each_export_is_listed_and_known_to_type_checkers() -> None:
    tree = ast.parse(Path(sybline.__file__).read_text(encoding="utf-8"))
    typed = {alias.asname for node in ast.walk(tree) if isinstance(node, ast.ImportFrom) for alias in node.names}
    assert typed - {None} == sybline._MODULES.keys() <= set(dir(sybline))
    assert all(getattr(sybline, name) for name in sybline.__all__)
    assert sybline.__version__ == importlib.metadata.version("sybline")


def test_async_and_blocking_brokers_have_the_same_signatures() -> None:
    for name, function in inspect.getmembers(sybline.Broker, inspect.isfunction):
        if not name.startswith("_") and name != "blocking":
            blocking = getattr(sybline.BlockingBroker, name)
            assert inspect.signature(blocking).parameters == inspect.signature(function).parameters, name  # noqa: TID251


@pytest.mark.parametrize("name", EXCEPTIONS)
def test_an_exception_survives_pickling(name: str) -> None:
    error = sybline.PublishError("text", "QUEUE_FULL", retryable=True, outcome_unknown=True)
    kind = getattr(sybline, name)
    error = kind({1: error}, 2) if name == "BatchPublishError" else kind("text", "QUEUE_FULL", **_flags(error))
    for twin in (pickle.loads(pickle.dumps(error)), copy.deepcopy(error)):
        assert (type(twin), str(twin), twin.reason, _flags(twin)) == (kind, str(error), "QUEUE_FULL", _flags(error))
        assert getattr(twin, "errors", {1: error})[1].reason == "QUEUE_FULL"


def _flags(error: Any) -> dict[str, bool]:
    return {"retryable": error.retryable, "outcome_unknown": error.outcome_unknown}


def test_reprs_show_neither_passwords_nor_bodies() -> None:
    assert repr(sybline.connect("sybline://shop:secret@a")) == "<Broker shop@a:2221 disconnected>"
    with sybline.testing.broker().blocking() as broker:
        broker.create_queue("q")
        broker.publish("q", b"secret", {"token": "secret"})
        message = next(broker.consume("q"))
        assert repr(message) == f"<BlockingMessage id={message.id} bytes=6 deliveries=1>"
        assert repr(broker) == "<BlockingBroker test@memory:0 connected>"
