"""An application's annotations are never evaluated, so they may use names that are imported lazily or not at all."""

import dataclasses
import functools
import importlib
import inspect
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from types import ModuleType
from typing import TYPE_CHECKING, Any

import dramatiq
import pytest
from celery import Task
from dramatiq.brokers.stub import StubBroker

from sybline.celery.application.senders.task_options import options_of
from sybline.client.consuming.handlers import check_handlers
from sybline.dramatiq import JobMiddleware, SyblineBroker
from sybline.jobs.options import JobOptions
from sybline.util.decorators import may_shift_arguments
from sybline.util.signatures import read_signature
from tests.support.celery_apps import new_app, take_headers

if TYPE_CHECKING:
    from decimal import Decimal as Missing

needs_lazy_imports = pytest.mark.skipif(sys.version_info < (3, 15), reason="`lazy import` is new in Python 3.15")
# As release 0.11.0 builds it on Python 3.12.
KEY = "charge:76c720d1e46489c8bebfe6200837ec2b"
TENANT_KEY = "charge:10d924719bb81baac6932f3076adedcd"  # With a tenant that is no argument.


@dataclasses.dataclass
class Price:
    amount: Missing


def passing_on(function: Missing) -> Missing:
    @functools.wraps(function)
    def wrapper(*args: Missing, **kwargs: Missing) -> Missing:
        return function(*args, **kwargs)

    return wrapper


@passing_on
def charge(account: Missing, price: Missing, note: Missing = "") -> Missing: ...


def tenant_of(account: Missing, price: Missing) -> Missing:
    return account


class TenantTask(Task):
    def tenant(self, account: Missing, price: Missing) -> Missing:
        return account


class Handler:
    def __init__(self, message: Missing = 0) -> None: ...

    def __call__(self, message: Missing) -> None: ...


@pytest.mark.parametrize("options", [{"tenant": "account"}, {"tenant": tenant_of}, {"base": TenantTask}])
def test_celery_task_keeps_its_tenant_and_key(options: dict[str, Any]) -> None:
    app = new_app(task_serializer="pickle", task_default_queue="annotations")
    task = app.task(charge, name="charge", shared=False, unique=True, **options)
    assert options_of(app.tasks["charge"]).tenant_of(("acme", 1), {}) == "acme"
    task.delay("acme", 3)
    assert (KEY if options.get("tenant") == "account" else TENANT_KEY) in take_headers(app).values()


@pytest.mark.parametrize("tenant", ["account", tenant_of])
def test_dramatiq_actor_keeps_its_tenant_and_key(tenant: object) -> None:
    options = {"tenant": tenant, "unique": True}
    dramatiq.actor(charge, broker=(broker := SyblineBroker()), **options)
    found = broker._job_options["charge"]
    assert found.tenant_of(("acme", 3), {}) == "acme"
    assert (KEY if tenant == "account" else TENANT_KEY) in found.unique_headers(("acme", 3), {}, "acme").values()
    stub = StubBroker(middleware=[JobMiddleware()])
    dramatiq.actor(charge, broker=stub, **options).send("acme", 3)
    assert stub.queues["default"].qsize() == 1


def test_dataclass_is_part_of_a_key() -> None:
    headers = JobOptions("charge", charge, {"unique": True}).unique_headers
    assert headers(("acme", Price(3)), {}) == headers(("acme", Price(3)), {}) != headers(("acme", Price(4)), {})


@pytest.mark.parametrize("function", [Handler, Handler(), functools.cache(Handler().__call__)])
def test_class_or_callable_object_has_a_signature_and_is_a_handler(function: Callable[..., Any]) -> None:
    assert list(read_signature(function).parameters) == ["message"]
    check_handlers(function, None, is_async=False)


def test_signature_is_that_of_inspect_without_running_an_annotation() -> None:
    evaluated = []

    def plain(a: evaluated.append(1), /, b=1, *c, d, e=2, **f):
        return evaluated

    class Owner:
        method = passing_on(plain)
        fixed = functools.partialmethod(plain, d=3)

    declared = passing_on(plain)
    declared.__signature__ = inspect.Signature()
    functions = [plain, functools.cache(plain), Owner().method, passing_on(Owner().method), Owner().fixed, declared]
    functions += [functools.partial(plain, 1, d=5), functools.partial(plain, functools.Placeholder, 1), divmod]
    found = [read_signature(each) for each in functions]
    assert not evaluated
    for function, signature in zip(functions, found, strict=True):
        wanted = inspect.signature(function).parameters.values()  # noqa: TID251 - the reference
        assert list(signature.parameters.values()) == [each.replace(annotation=each.empty) for each in wanted]


@pytest.fixture
def load(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Callable[[str], ModuleType]]:
    """Yield a function that imports a source as a module of the package `lazy_shop`."""
    (package := tmp_path / "lazy_shop").mkdir()
    (package / "__init__.py").touch()
    (package / "models.py").write_text("class Order: ...")
    (package / "calls.py").write_text("def run(function, *args):\n    return function(*args)")
    monkeypatch.syspath_prepend(tmp_path)

    def load(source: str) -> ModuleType:
        (package / "tasks.py").write_text(source)
        return importlib.import_module("lazy_shop.tasks")

    yield load
    for name in [each for each in sys.modules if each.startswith("lazy_shop")]:
        del sys.modules[name]


@needs_lazy_imports
def test_import_that_only_an_annotation_needs_stays_lazy(load: Callable[[str], ModuleType]) -> None:
    tasks = load("lazy from lazy_shop.models import Order\ndef ship(order: Order): ...")
    dramatiq.actor(tasks.ship, broker=SyblineBroker(), unique=True, tenant=tasks.ship)
    assert "lazy_shop.models" not in sys.modules


DECORATED = """
import functools
lazy from lazy_shop.models import Order
lazy {}

def ship(order): ...

def wrapper(*args):
    Order()
    return {}(ship, *args)

functools.update_wrapper(wrapper, ship)
"""


@needs_lazy_imports
@pytest.mark.parametrize(
    ("statement", "callee", "may_shift"),
    [
        ("from lazy_shop.calls import run", "run", False),
        ("import lazy_shop.calls", "lazy_shop.calls.run", False),
        ("from lazy_shop.missing import run", "run", True),
    ],
)
def test_decorator_is_judged_alike_before_its_lazy_import_has_run(
    load: Callable[[str], ModuleType], statement: str, callee: str, may_shift: bool
) -> None:
    """Otherwise a sender and a worker could build different unique keys."""
    assert may_shift_arguments(load(DECORATED.format(statement, callee)).wrapper) == may_shift
    assert "lazy_shop.models" not in sys.modules
