"""The start checks each private name of Celery and its libraries that we use, and each position that we bind."""

import ast
import re
import tomllib
from functools import cache, wraps

import celery
import kombu
import pytest
from celery.worker.request import Request

from sybline.celery import patches, used_names
from tests.support.cluster import ROOT

SOURCE = ROOT / "broker/src/sybline"
NAMED_TUPLES = {"_replace", "_fields", "_asdict"}


@cache
def read_nodes(*folders):
    paths = (path for folder in folders for path in (SOURCE / folder).rglob("*.py"))
    return [node for path in paths for node in ast.walk(ast.parse(path.read_text()))]


def list_checked():
    uses = [use for owners in used_names.USED.values() for text in owners.values() for use in text.split()]
    return {re.match(r"\w+", each)[0] for each in uses} | {each.attribute for each in patches.list_patches()}


def is_inherited(node):
    return isinstance(node, ast.Attribute) and ast.unparse(node.value) in ("self._inherited", "super()")


def name_defined(node):
    match node:
        case ast.FunctionDef(name) | ast.AsyncFunctionDef(name) | ast.Attribute(ast.Name("self"), name, ast.Store()):
            return name
        case ast.Assign([ast.Name(name)]) | ast.AnnAssign(ast.Name(name), value=ast.expr()):
            return name
    return None


def name_used(node):
    match node:
        case ast.Attribute(attr=name) | ast.alias(name):
            return name
        case ast.Call(ast.Name("getattr" | "hasattr" | "setattr"), [_, ast.Constant(name), *_]):
            return name
    return ""


@pytest.mark.slow
def test_every_private_name_of_a_library_is_checked():
    nodes = read_nodes("celery")
    own = set(map(name_defined, nodes + read_nodes("client", "jobs"))) | NAMED_TUPLES
    private = [each for each in nodes if re.match("_[a-zA-Z]", name_used(each))]
    foreign = {name_used(each) for each in private if is_inherited(each) or name_used(each) not in own}
    assert {"_active_tags", "_task_stack", "_get_backend"} <= foreign
    assert foreign - list_checked() == set(), "add them to celery/used_names.py"


@pytest.mark.slow
def test_every_override_that_binds_a_position_is_checked():
    methods = [each for each in read_nodes("celery") if isinstance(each, ast.FunctionDef) and each.args.args[1:]]
    binding = {each.name for each in methods if re.search(rf"_inherited\.{each.name}\b", ast.unparse(each))}
    assert binding - list_checked() == {"__reduce_ex__"}, "add them to celery/used_names.py"


def test_renamed_attribute_of_an_instance_stops_the_start(monkeypatch):
    class Consumer:
        def consume(self):
            self._tags = {}

    monkeypatch.setattr(kombu, "Consumer", Consumer)
    with pytest.raises(RuntimeError, match=r"kombu 5.*_active_tags has changed"):
        patches.check("worker")


@pytest.mark.parametrize(
    ("role", "owner", "name", "changed"),
    [
        ("sender", celery.Task, "retry", lambda self, args, kwargs, new, exc: None),
        ("sender", celery.Task, "retry", lambda self, new, args, *values: None),
        ("worker", Request, "on_failure", lambda self, new, exc_info: None),
        ("worker", Request, "on_timeout", lambda self, soft, timeout, new: None),
    ],
)
def test_inserted_parameter_stops_the_start(monkeypatch, role, owner, name, changed):
    changed.__module__ = owner.__module__
    monkeypatch.setattr(owner, name, changed)
    with pytest.raises(RuntimeError, match=f"{name} has changed"):
        patches.check(role)


def test_methods_that_the_application_has_wrapped_are_accepted(monkeypatch):
    monkeypatch.setattr(celery.Task, "retry", lambda task, *values, **options: None)
    monkeypatch.setattr(Request, "on_timeout", lambda request, is_soft, seconds: None)
    monkeypatch.setattr(Request, "reject", wraps(Request.reject)(lambda *values: None))
    patches.check("sender")
    patches.check("worker")


def test_untested_release_is_named_once(monkeypatch, caplog):
    monkeypatch.setattr(celery, "__version__", "5.10.0rc1")
    patches.check("sender")
    assert caplog.messages == ["Sybline is not tested with celery 5.10.0rc1, only up to 5.7"]


@pytest.mark.parametrize("package", [celery, kombu])
def test_release_that_is_too_old_stops_the_start(monkeypatch, package):
    monkeypatch.setattr(package, "__version__", "5.5.3")
    with pytest.raises(RuntimeError, match=rf"needs {package.__name__} 5\.6 or later, not 5\.5\.3"):
        patches.check("sender")


def test_tested_releases_are_those_of_the_extra_and_the_manual():
    extra = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["optional-dependencies"]["celery"]
    page = (ROOT / "docs/reference/setup-differences.md").read_text()
    for name in ("celery", "kombu"):
        first, last = used_names.TESTED[name]
        assert f"{name}>={first},<5.{int(last[2:]) + 1}" in extra
    assert "| django-celery-beat | {} to {} |".format(*used_names.TESTED["django_celery_beat"]) in page
