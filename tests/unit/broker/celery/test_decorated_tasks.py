"""A decorator that passes its arguments on changes no unique key. Behind any other, no call is dropped by mistake."""

import functools
from contextlib import contextmanager
from unittest.mock import patch

import pytest
from celery import uuid
from prometheus_client import Summary

from tests.support.celery_apps import new_app, take_all


def wrapping(make):
    return lambda function: functools.wraps(function)(make(function))


def call(function, *args, **kwargs):
    return function(*args, **kwargs)


def call_with_session(function, *args, **kwargs):
    return function("session", *args, **kwargs)


class Runner:
    def run(self, function, *args):
        return call(function, *args)


def through(run):
    @wrapping
    def decorate(function):
        def wrapper(*args, **kwargs):
            return run(function, *args, **kwargs)

        return wrapper

    return decorate


@wrapping
def swapping(function):
    def wrapper(first, second):
        return function(second, first)

    return wrapper


@wrapping
def consuming(function):
    def wrapper(*args):
        args = args[1:]
        return function(*args)

    return wrapper


@wrapping
def deferring(function):
    def wrapper(*args, **kwargs):
        return call(functools.partial(function, *args, **kwargs))

    return wrapper


@wrapping
def deferring_with_session(function):
    def wrapper(*args, **kwargs):
        return call(functools.partial(function, "session", *args, **kwargs))

    return wrapper


class Counted:
    def __init__(self, function):
        functools.update_wrapper(self, function)
        self.function = function

    def __call__(self, *args, **kwargs):
        return self.function(*args, **kwargs)


@contextmanager
def atomic():
    yield


def validated(function):
    return pytest.importorskip("pydantic").validate_call(function)  # `make test SUITE=lowest` may lack it.


PASSING = {
    "prometheus": Summary("sync_seconds", "", registry=None).time(),
    "pydantic": validated,
    "context": atomic(),
    "cache": functools.cache,
    "class": Counted,
    "partial with a keyword": wrapping(lambda function: functools.partial(function, client="client")),
    "partial of the call": deferring,
    "function": through(call),
    "method": through(Runner().run),
}
OTHERS = {
    "session": through(call_with_session),
    "swap": swapping,
    "partial": wrapping(lambda function: functools.partial(function, "client")),
    "partial of a runner": wrapping(lambda function: functools.partial(call_with_session, function)),
    "partial of the call with a session": deferring_with_session,
    "consume": consuming,
    "mock": patch("os.getcwd"),
    "unreadable": through(eval("lambda function, *args: function(*args)")),
}


@pytest.mark.parametrize("name", [*PASSING, *OTHERS])
def test_only_the_named_argument_is_compared_unless_it_may_be_shifted(name, caplog):
    app = new_app(task_default_queue=uuid())

    @app.task(shared=False, unique=["account"], typing=False)
    @atomic()
    @(PASSING | OTHERS)[name]
    def sync(account, reason): ...

    sync.delay(account="acme", reason="start")
    assert caplog.text.count("pass account by keyword") == (name in OTHERS)
    for reason in "ab":
        sync.delay("acme", reason)
    assert len({each["x-deduplication-header"] for each in take_all(app)}) == (3 if name in OTHERS else 1)


def test_celerys_own_validation_changes_no_key():
    pytest.importorskip("pydantic")
    app = new_app(task_default_queue=uuid())

    @app.task(shared=False, unique=["account"], pydantic=True)
    def sync(account: str, reason: str): ...

    for reason in "ab":
        sync.delay("acme", reason)
    assert len({each["x-deduplication-header"] for each in take_all(app)}) == 1
