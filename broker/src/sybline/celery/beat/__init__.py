"""The beat scheduler that `setup` makes the default. Any number of them can run."""

from sybline.celery.beat.scheduler import Scheduler

__all__ = ["Scheduler"]
