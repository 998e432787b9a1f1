"""Code that runs in an application imports only what its install declares, and servers keep their version floors."""

import re
import sys
import tomllib
from importlib import import_module

import grimp
import pytest

from sybline.util.server_packages import SERVER_FLOORS, OutdatedPackageError, check_server_packages
from tests.support.cluster import ROOT

BARE = {"sybline", "cryptography", "google", "grpc", "h2"}
# A list of what is allowed also catches a new package, unlike the contracts of `.importlinter`.
ALLOWED_IMPORTS = {
    "sybline.v1": BARE,
    "sybline.client": BARE,
    "sybline.celery": BARE | {"amqp", "billiard", "celery", "kombu"},
    "sybline.cli": BARE | {"rich", "shtab"},
    "sybline.django": BARE | {"amqp", "billiard", "celery", "django", "kombu"},
    "sybline.dramatiq": BARE | {"dramatiq", "pika"},
    "sybline.taskiq": BARE | {"taskiq", "taskiq_dependencies"},
    "sybline.testing.fixtures": BARE | {"celery", "django", "dramatiq", "kombu", "pika", "pytest"},
    "sybline.tracing": BARE | {"opentelemetry"},
}
# The commands for which docs/administration.md asks for sybline[broker]. They import its packages only when they run.
BROKER_COMMANDS = re.compile(
    r"sybline\.cli\.(dev\.(?!processes)|"
    r"commands\.(backup|config_check|console|definition|log_files|move|recover|reset_admin|serve|tls))"
)
# The other commands use these only beside a member, or for `--output yaml`.
OPTIONAL_IMPORTS = (
    ("sybline.cli.arguments", "sybline.config"),
    ("sybline.cli.connection", "sybline.config"),
    ("sybline.cli.connection", "sybline.config.tls_settings"),
    ("sybline.testing", "sybline.testing.member"),  # Only for the in-process broker.
    ("sybline.cli.output", "yaml"),
    ("sybline.celery.beat.django_beat", "django"),  # Only if the scheduler is django-celery-beat's.
    ("sybline.celery.beat.django_beat", "django_celery_beat"),
    ("sybline.celery.application.chords", "django"),  # Only with the result backend that needs it.
    ("sybline.celery.application.chords", "django_celery_results"),
    ("sybline.celery.application.chords", "sqlalchemy"),
    ("sybline.dramatiq.cancelling", "gevent"),  # Only in a worker that runs on it.
)


@pytest.mark.slow
def test_code_for_applications_imports_only_the_packages_of_its_install() -> None:
    graph = grimp.build_graph(
        "sybline", include_external_packages=True, exclude_type_checking_imports=True, cache_dir=None
    )
    for module in graph.find_descendants("sybline"):  # Python imports a module's package first.
        graph.add_import(importer=module, imported=module.rpartition(".")[0])
    for module in filter(BROKER_COMMANDS.match, graph.modules):
        graph.remove_module(module)
    for importer, imported in OPTIONAL_IMPORTS:
        graph.remove_import(importer=importer, imported=imported)
    for part, allowed in ALLOWED_IMPORTS.items():
        imported = {each.partition(".")[0] for each in graph.find_upstream_modules(part, as_package=True)}
        undeclared = imported - allowed - sys.stdlib_module_names
        assert not undeclared, [graph.find_shortest_chain(part, each, as_packages=True) for each in undeclared]


@pytest.mark.parametrize("extra", ["broker", "operator"])
def test_a_server_checks_the_versions_that_its_extra_requires(extra: str) -> None:
    required = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["optional-dependencies"][extra]
    assert {floor.requirement for floor in SERVER_FLOORS} <= set(required)


@pytest.mark.parametrize(
    ("module", "rejected", "accepted"),
    [
        ("grpc", "1.86.0", "1.86.1"),
        ("grpc", "1.86.0rc1", "1.100.0.dev0"),
        ("google.protobuf", "7.35.0", "7.35.1"),
    ],
)
def test_a_server_rejects_a_version_below_its_floor(
    module: str, rejected: str, accepted: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(import_module(module), "__version__", accepted)
    check_server_packages("broker")
    monkeypatch.setattr(import_module(module), "__version__", rejected)
    with pytest.raises(OutdatedPackageError, match=rf"{rejected} is installed: install sybline\[broker\]"):
        check_server_packages("broker")
