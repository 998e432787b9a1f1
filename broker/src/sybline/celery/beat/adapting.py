"""Puts the claims beneath the scheduler that an application has chosen, if that is safe."""

import logging
import sys
from typing import Any, Final

from celery import beat

from sybline.celery.beat.own_tick import ObservedTick, redirect_celerys_tick
from sybline.celery.beat.scheduler import Scheduler
from sybline.celery.mixins import extend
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
    if base is None or chosen is beat.Scheduler:
        text = "Run only one scheduler: %s has its own storage or loop, so the broker does not deduplicate its runs"
        log.warning(text, f"{chosen.__module__}.{chosen.__name__}")
        return
    bases = (base,) if issubclass(base, chosen) else (chosen, base)
    scheduler.__class__ = type(chosen.__name__, bases, {"__module__": chosen.__module__})
    scheduler.begin_claiming(scheduler.app, clock)
    if type(scheduler).tick is not Scheduler.tick:
        extend(scheduler, ObservedTick)
        if base is not Scheduler:  # For other classes, our loop would move the times of their intervals.
            redirect_celerys_tick(base)
