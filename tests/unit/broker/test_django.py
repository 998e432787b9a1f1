"""The checks of `sybline.django`, and the states that it derives from stored records. Nothing here connects."""

import json
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

from sybline.django.declarations import is_in_source
from sybline.django.options import list_problems
from sybline.django.records import Records, TaskRecord
from sybline.v1.results_pb2 import GetResultsResponse, Result

URL = "amqp://user:secret@localhost"
DECLARING = """
import django
from django.conf import settings
from django.core.management import call_command
from django.tasks import task
from django.tasks.exceptions import InvalidTask

tasks = {"default": {"BACKEND": "sybline.django.SyblineBackend", "OPTIONS": {"app": "nowhere.app"}}}
tasks["at once"] = {"BACKEND": "sybline.django.ImmediateBackend"}
settings.configure(INSTALLED_APPS=["sybline.django"], TASKS=tasks)
django.setup()

def send(context, account):
    return account

for options in ({"tenant": "context"}, {"retries": -1}, {"time_limit": "soon"}, {"debounce": 1, "unique": False}):
    try:
        task(takes_context=True, **options)(send)
    except InvalidTask as error:
        print(str(error).split()[1])
print(task(backend="at once", takes_context=True, unique=["account"])(send).enqueue("acme").return_value)
call_command("check")
"""


@pytest.mark.parametrize(
    ("name", "value", "text"),
    [
        ("url", "redis://user:secret@localhost", "amqp://"),
        ("url", "amqp://user:secret@localhost:port", "amqp://"),
        ("url", [], "amqp://"),
        ("URL", URL, "did you mean url?"),
        ("results", "soon", "duration"),
        ("history", [], "history"),
        ("send_timeout", 0, "positive"),
        ("queues", {"default": {"rate_limit": "fast"}}, "rate_limit"),
        ("queues", {"mail": {"rate_limit": "1/s"}}, "not in QUEUES"),
        ("schedule", {"nightly": {"task": "os.getcwd", "cron": "0 3 * * *"}}, "is not a task"),
        ("schedule", {"nightly": {"task": "shop.report", "cron": "0 25 * * *"}}, "nightly"),
        ("schedule", {"nightly": {"task": "shop.report"}}, "either cron or every"),
        ("schedule", {"nightly": None}, "nightly"),
        ("imports", "shop", "a list"),
        ("imports", ["no_such_module"], "no_such_module"),
        ("celery", {"broker_use_tls": True}, "broker_use_tls"),
    ],
)
def test_a_wrong_option_is_named_without_its_password(name: str, value: object, text: str) -> None:
    [problem] = list_problems("default", {"OPTIONS": {"url": URL, name: value}})
    assert problem.startswith(f"TASKS['default']['OPTIONS'][{name!r}]: ")
    assert text in problem
    assert "secret" not in problem


def test_a_periodic_task_needs_arguments_that_fit(monkeypatch: pytest.MonkeyPatch) -> None:
    report = SimpleNamespace(func=lambda context, region: None, takes_context=True)
    monkeypatch.setattr("sybline.django.options.find_task", lambda _: report)
    entry = {"task": "shop.report", "every": "1h"}
    schedule = {"right": entry | {"args": ["north"]}, "wrong": entry}
    [problem] = list_problems("default", {"OPTIONS": {"url": URL, "schedule": schedule}})
    assert problem.endswith("the entry 'wrong' is wrong: missing a required argument: 'region'")


def test_only_a_function_in_a_module_of_tasks_is_safe_to_import(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (package := tmp_path / "bakery/mail").mkdir(parents=True)
    for name in ("__init__", "__main__", "jobs"):
        (package / f"{name}.py").write_text("from django.tasks import task\n@task\nasync def send(): ...\n1 / 0")
    (package / "script.py").write_text("def send(): ...")
    monkeypatch.syspath_prepend(tmp_path)
    paths = ["jobs.send", "send", "jobs.sen", "jobs.send.x", "script.send", "__main__.send", "absent.send", ".send"]
    assert [each for each in paths if is_in_source(f"bakery.mail.{each}")] == ["jobs.send", "send"]
    assert not any(map(is_in_source, ("", "send", "absent.send", "sys.exit", "bakery.send")))
    assert "bakery" not in sys.modules


@pytest.mark.parametrize("params", [{}, {"OPTIONS": None}, {"OPTIONS": {"url": URL}, "QUEUES": "mail"}])
def test_an_entry_needs_a_broker_and_a_list_of_queues(params: dict[str, object]) -> None:
    assert len(list(list_problems("default", params))) == 1


@pytest.mark.slow
def test_wrong_arguments_fail_a_declaration_and_wrong_options_only_the_check() -> None:
    done = subprocess.run([sys.executable, "-c", DECLARING], capture_output=True, text=True, timeout=120)
    assert done.stdout.split() == ["tenant", "retries", "time_limit", "debounce", "acme"], done.stderr
    assert "(sybline.E001) TASKS['default']['OPTIONS']['app']" in done.stderr


@pytest.mark.parametrize(
    ("stored", "outcome", "status", "errors"),
    [
        ("RUNNING", "running", "RUNNING", []),
        ("RUNNING", None, "READY", ["WorkerLostError"]),
        ("RUNNING", "failed", "RUNNING", []),  # It was redriven.
        ("RUNNING", "succeeded", "SUCCESSFUL", []),  # Another copy has ended.
        ("READY", "cancelled", "FAILED", ["TaskRevokedError"]),
        ("SUCCESSFUL", "cancelled", "FAILED", ["TaskRevokedError"]),
        ("SUCCESSFUL", None, None, []),
    ],
)
def test_the_outcome_corrects_a_record(
    monkeypatch: pytest.MonkeyPatch, stored: str, outcome: str | None, status: str | None, errors: list[str]
) -> None:
    monkeypatch.setattr("sybline.django.records._now", lambda: "2027-01-01")
    call = {"path": "shop.add", "backend": "default", "queue": "default", "priority": 0, "args": [], "kwargs": {}}
    record = TaskRecord(id="7", ttl_ms=1, status=stored, enqueued_at="2027-01-01", **call)
    results = [Result(key="django:7", value=json.dumps(vars(record) | {"later_field": 1}).encode())]
    results += [Result(key="7", status=outcome, value=b"5")] if outcome else []
    tunnel = SimpleNamespace(call=lambda *_, **__: GetResultsResponse(results=results))
    _, current = Records(SimpleNamespace(amqp=SimpleNamespace(sybline_tunnel=tunnel))).read("7")
    assert (current and current.status) == status
    assert [path.rpartition(".")[2] for path, _ in (current.errors if current else [])] == errors


@pytest.mark.parametrize(
    ("newest", "sent", "started", "status"),
    [
        (12, 11, None, "FAILED"),
        (11, 12, None, "READY"),  # Two senders have raced, and either call may be the one that waits.
        (11, None, None, "READY"),
        (11, 13, 12, "FAILED"),
        (10, 11, 9, "READY"),
    ],
)
def test_only_a_call_that_was_surely_later_replaces_a_debounced_one(
    monkeypatch: pytest.MonkeyPatch, newest: int, sent: int | None, started: int | None, status: str
) -> None:
    monkeypatch.setattr("sybline.django.records._now", lambda: "2027-01-01")
    call = {"path": "shop.add", "backend": "default", "queue": "default", "priority": 0, "args": [], "kwargs": {}}
    record = TaskRecord(id="7", ttl_ms=1, debounce_key="k", enqueued_at="2027-01-01", **call)
    results = [Result(key="django:7", value=json.dumps(vars(record)).encode(), revision=10)]
    results += [Result(key=key, revision=at) for key, at in (("k", newest), ("django:sent:7", sent)) if at]
    results += [Result(key="started:k", value=b"%d" % started)] if started else []
    tunnel = SimpleNamespace(call=lambda *_, **__: GetResultsResponse(results=results))
    assert Records(SimpleNamespace(amqp=SimpleNamespace(sybline_tunnel=tunnel))).read("7")[1].status == status
