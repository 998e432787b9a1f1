"""Puts the claims beneath the scheduler that an application has chosen, if that is safe."""

import inspect
import logging
import sys
from typing import Any, Final

from celery import beat

from sybline.celery.beat.scheduler import Scheduler
from sybline.clock import Clock

_STORAGE: Final = ("schedule", "sync")  # A class with one of its own keeps a history that is unknown here.
log = logging.getLogger(__name__)


def adapt_scheduler(scheduler: Any, clock: Clock | None = None) -> None:
    """Extend the scheduler of a starting beat, however it was chosen. Every method of its class keeps precedence."""
    chosen, django = type(scheduler), sys.modules.get("django_celery_beat.schedulers")
    base: type | None = None
    if django is not None and isinstance(scheduler, django.DatabaseScheduler):
        from sybline.celery.beat.django_beat import DatabaseEntries

        base = DatabaseEntries
    elif all(getattr(chosen, each, None) is getattr(beat.Scheduler, each) for each in _STORAGE):
        base = Scheduler
    if isinstance(scheduler, Scheduler):
        return
    if base is None or chosen is beat.Scheduler or not _inherits_loop(chosen):
        text = "Run only one scheduler: %s has its own storage or loop, so the broker does not deduplicate its runs"
        log.warning(text, f"{chosen.__module__}.{chosen.__name__}")
        return
    bases = (base,) if issubclass(base, chosen) else (chosen, base)
    scheduler.__class__ = type(chosen.__name__, bases, {"__module__": chosen.__module__})
    scheduler.begin_claiming(scheduler.app, clock)


def _inherits_loop(chosen: type) -> bool:
    """Return whether each `tick` above Celery's calls `super().tick`. Trying one would already send tasks."""
    classes = chosen.__mro__[: chosen.__mro__.index(beat.Scheduler)]
    codes = (getattr(inspect.unwrap(vars(each)["tick"]), "__code__", None) for each in classes if "tick" in vars(each))
    return all(code is not None and {"super", "tick"} <= set(code.co_names) for code in codes)
