"""Runs Django's own tests of tasks against a member on loopback: `make test SUITE=django`.

They come from the source distribution of the locked version, which is unpacked into build/. Ours stands in for both of
Django's backends: the dummy one has no worker, and each call of the immediate one waits for a worker.
"""

import sys
import tempfile
import time
import unittest
from contextlib import ExitStack
from importlib.metadata import version
from pathlib import Path

import django
from celery.contrib.testing.worker import start_worker
from django.conf import settings
from django.tasks.backends import dummy, immediate

from sybline.django import SyblineBackend
from sybline.django.application import app_of
from sybline.django.running import register
from sybline.testing.member_process import open_member
from sybline.testing.virtual_host import temporary_vhost
from tests.support import sdists
from tests.support.cluster import ROOT
from tests.support.waiting import HANG_S

BUILD = ROOT / "build/django-suite"
_CHANGES_THE_DUMMY = "it changes a result in the dummy backend's list"
NOT_APPLICABLE = {
    "DummyBackendTestCase.test_clear": "only the dummy backend has `clear`",
    "DummyBackendTestCase.test_refresh_result": _CHANGES_THE_DUMMY,
    "DummyBackendTestCase.test_refresh_result_async": _CHANGES_THE_DUMMY,
    "ImmediateBackendTestCase.test_cannot_get_result": "we support that",
    "ImmediateBackendTestCase.test_cannot_refresh_result": "we support that",
    "ImmediateBackendTestCase.test_cannot_pass_run_after": "we support that",
    "ImmediateBackendTestCase.test_throws_keyboard_interrupt": "a worker's interrupt does not reach the caller",
}


class Waiting(SyblineBackend):
    url = ""

    def __init__(self, alias, params):
        super().__init__(alias, params)
        self._params = params | {"OPTIONS": {"url": self.url}}
        self.app, self.results = app_of(type(self).__name__, {"OPTIONS": {"url": self.url}}), []
        self.app.conf.sybline_django = []  # Each test has other aliases.

    def enqueue(self, task, args, kwargs):
        self.results.append(result := super().enqueue(task, args, kwargs))
        return result

    def clear(self):
        self.results.clear()


class Running(Waiting):
    def enqueue(self, task, args, kwargs):
        result, ends_s = super().enqueue(task, args, kwargs), time.monotonic() + HANG_S
        while self.vhost.jobs(state="waiting") + self.vhost.jobs(state="running") or not result.is_finished:
            assert time.monotonic() < ends_s, f"{result} has not ended"
            result.refresh()
        return result


def _flatten(suite):
    for each in suite:
        yield from _flatten(each) if isinstance(each, unittest.TestSuite) else [each]


def main() -> int:
    sys.path.insert(0, str(sdists.unpack("django", version("django"), BUILD) / "tests"))
    with ExitStack() as stack:
        member = stack.enter_context(open_member(Path(stack.enter_context(tempfile.TemporaryDirectory()))))
        for backend in (Waiting, Running):
            backend.vhost = stack.enter_context(temporary_vhost(member))
            backend.url = backend.vhost.amqp_url
        dummy.DummyBackend, immediate.ImmediateBackend = Waiting, Running
        database = {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}
        settings.configure(INSTALLED_APPS=["sybline.django"], DATABASES={"default": database})
        django.setup()
        modules = [f"tasks.test_{name}" for name in ("tasks", "dummy_backend", "immediate_backend")]
        tests = list(_flatten(unittest.defaultTestLoader.loadTestsFromNames(modules)))
        app = Running("default", {}).app
        for each in vars(sys.modules["tasks.tasks"]).values():
            if isinstance(each, SyblineBackend.task_class):
                register(app, each)
        stack.enter_context(start_worker(app, perform_ping_check=False, shutdown_timeout=HANG_S))
        chosen = [each for each in tests if each.id().split(".", 2)[2] not in NOT_APPLICABLE]
        assert len(tests) - len(chosen) == len(NOT_APPLICABLE), "a test that does not apply has gone"
        return int(not unittest.TextTestRunner().run(unittest.TestSuite(chosen)).wasSuccessful())


if __name__ == "__main__":
    sys.exit(main())
