"""Reads a backend's `OPTIONS`, for its system checks and for its Celery application."""

from collections.abc import Callable, Iterator, Mapping
from difflib import get_close_matches
from functools import partial
from importlib import import_module
from typing import Any, Final
from urllib.parse import urlsplit

from celery import Celery
from celery.app.defaults import DEFAULTS
from celery.schedules import ParseException, crontab
from django.tasks.exceptions import InvalidTask
from django.utils.json import normalize_json
from django.utils.module_loading import import_string

from sybline import limits
from sybline.celery import setup
from sybline.celery.application.senders.sending import has_setup
from sybline.client.amqp_workers.failover import read_send_timeout
from sybline.django.declarations import find_task, function_of
from sybline.jobs.queue_limits import read_queue_limits
from sybline.jobs.results import read_ttl_ms
from sybline.util.durations import read_seconds
from sybline.util.signatures import read_signature

SETUP_OPTIONS: Final = ("history", "queue_order", "spread_unknown", "silence_timeout", "resume_grace")
_OF_OWN_APP: Final = ("url", "send_timeout", "celery", *SETUP_OPTIONS)


def read_urls(value: Any) -> str:
    """Return the URLs as Celery takes them. No error shows one, because it has a password."""
    urls = value.split(";") if isinstance(value, str) else value
    for each in urls if isinstance(urls, list | tuple) and urls else [None]:
        try:
            parts = urlsplit(each if isinstance(each, str) else "")
            is_valid = parts.scheme in ("amqp", "amqps") and parts.hostname and parts.port != 0
        except ValueError:
            is_valid = False
        if not is_valid:
            raise ValueError("it must be a URL such as amqp://USER:PASSWORD@localhost:5672, or a list of them")
    return ";".join(urls)


def read_app(path: object) -> Any:
    """Return a project's own Celery application."""
    if not (isinstance(path, str) and has_setup(app := import_string(path))):
        raise ValueError(f"{path!r} must be the dotted path of a Celery application with sybline.celery.setup")
    return app


def read_schedule(entries: object) -> dict[str, tuple[Any, Any, list[Any], dict[str, Any]]]:
    """Return the task, the times and the arguments of each periodic task."""
    if not (isinstance(entries, Mapping) and all(isinstance(each, str) and each for each in entries)):
        raise ValueError('it must map names to entries such as {"task": "shop.tasks.report", "cron": "0 3 * * *"}')
    found = {}
    for name, entry in entries.items():
        try:
            found[name] = _read_entry(entry)
        except (InvalidTask, ParseException, TypeError, ValueError) as error:
            raise ValueError(f"the entry {name!r} is wrong: {error}") from None
    return found


def _read_entry(entry: Any) -> tuple[Any, Any, list[Any], dict[str, Any]]:
    match {"args": [], "kwargs": {}, **entry}:
        case {"task": str(path), "args": [*args], "kwargs": dict(kwargs), **rest} if set(rest) in ({"cron"}, {"every"}):
            if "every" in rest:
                times = read_seconds("every", rest["every"], 1, limits.DELAY_MS_MAX / 1000)
            else:
                times = crontab.from_string(" ".join(str(rest["cron"]).split()))
            read_signature(function_of(task := find_task(path))).bind(*args, **kwargs)
            return task, times, normalize_json(args), normalize_json(kwargs)
    raise ValueError(f"it needs task and either cron or every, and may have args and kwargs; not {entry!r:.200}")


def _check_imports(names: object) -> None:
    if not (isinstance(names, list | tuple) and all(isinstance(each, str) for each in names)):
        raise ValueError(f"it must be a list of modules, not {names!r}")
    for name in names:
        import_module(name)


def _check_celery(settings: object) -> None:
    if not isinstance(settings, Mapping):
        raise TypeError("it must be a dict of Celery's settings")
    if unknown := [name for name in settings if name not in DEFAULTS]:
        raise ValueError(f"Celery has no setting {unknown[0]!r}")


def _check_setup(name: str, value: Any) -> None:
    setup(Celery(set_as_current=False, fixups=[]), **{name: value})


_CHECKS: Final[dict[str, Callable[[Any], object]]] = {
    "url": read_urls,
    "app": read_app,
    "results": read_ttl_ms,
    "queues": read_queue_limits,
    "schedule": read_schedule,
    "imports": _check_imports,
    "send_timeout": read_send_timeout,
    "celery": _check_celery,
    **{name: partial(_check_setup, name) for name in SETUP_OPTIONS},
}


def list_problems(alias: str, params: Mapping[str, Any]) -> Iterator[str]:
    """Yield a sentence for each wrong part of an entry of `TASKS`. This does not connect."""
    entry, options, names = f"TASKS[{alias!r}]", params.get("OPTIONS", {}), params.get("QUEUES", ["default"])
    if isinstance(names, str) or not all(isinstance(each, str) and each for each in names):
        yield f"{entry}['QUEUES'] must be a list of names, not {names!r}"
    elif not (isinstance(options, Mapping) and options.keys() & {"url", "app"}):
        yield f"{entry}['OPTIONS'] must be a dict with the option 'url' or 'app'"
    for name in options if isinstance(options, Mapping) else ():
        try:
            _check_option(name, options)
            _check_queues(name, options[name], names)
        except (ImportError, TypeError, ValueError) as error:
            yield f"{entry}['OPTIONS'][{name!r}]: {error}"


def _check_option(name: str, options: Mapping[str, Any]) -> None:
    if name not in _CHECKS:
        meant = get_close_matches(str(name).lower(), _CHECKS, 1)
        raise ValueError(f"there is no such option; {f'did you mean {meant[0]}?' if meant else f'use {[*_CHECKS]}'}")
    if "app" in options and name in _OF_OWN_APP:
        raise ValueError("with the option app, set this in that Celery application")
    _CHECKS[name](options[name])


def _check_queues(name: str, value: Any, queues: Any) -> None:
    if name in ("queues", "queue_order") and queues and (unknown := [each for each in value if each not in queues]):
        raise ValueError(f"the queue {unknown[0]!r} is not in QUEUES")
    if name == "app":
        if not queues:
            raise ValueError("it needs the names in QUEUES, to tell them from the queues of Celery's tasks")
        conf = read_app(value).conf
        taken = {conf.task_default_queue, *(getattr(each, "name", each) for each in conf.task_queues or ())}
        if shared := taken.intersection(queues):
            raise ValueError(f"its queue {shared.pop()!r} is also in QUEUES, but Django's priorities need their own")
