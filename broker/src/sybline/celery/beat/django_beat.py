"""Lets any number of django-celery-beat's schedulers run. Its class still reads the entries from the database."""

import logging
import math
import sys
from datetime import datetime, timedelta
from typing import Any, Final

from celery.utils.time import maybe_make_aware

from sybline.celery.beat.scheduler import Scheduler
from sybline.celery.beat.timetables import Between, Once, Timetable, timetable_of

_CLOCKED_HORIZON: Final = timedelta(minutes=15)  # The entries are read again every five minutes.
_NEVER: Final = Between(Once(0), 0, 0)
log = logging.getLogger(__name__)


def adapt_scheduler(service: Any) -> None:
    """Extend the scheduler of a starting beat if it is django-celery-beat's, however it was chosen."""
    chosen, module = type(service.scheduler), sys.modules.get("django_celery_beat.schedulers")
    if issubclass(chosen, Scheduler):
        return
    if module is None or not issubclass(chosen, module.DatabaseScheduler):
        log.warning("A setting overrides sybline.celery.setup: the broker does not deduplicate the runs of %s", chosen)
        return
    service.scheduler_cls = type(chosen.__name__, (DatabaseEntries, chosen), {})
    service.scheduler = service.get_scheduler()


class DatabaseEntries(Scheduler):
    """The rules of a `PeriodicTask`: its start, its expiry, one-off runs, and its counters."""

    def enabled_models_qs(self) -> Any:
        """Include the crontabs of other hours, which the package leaves out, so that they are listed and caught up."""
        from django.utils import timezone

        return self.Model.objects.enabled().exclude(clocked__clocked_time__gt=timezone.now() + _CLOCKED_HORIZON)

    def times_of(self, entry: Any) -> Timetable | None:
        model = entry.model
        if not model.enabled:  # Its arguments or its schedule are invalid.
            return _NEVER
        start_ms, end_ms = _to_ms(model.start_time), _to_ms(model.expires) or math.inf
        saved_ms = round(model.date_changed.timestamp() * 1000)
        if model.clocked_id:
            due_ms: int | None = max(_to_ms(model.clocked.clocked_time), start_ms, saved_ms)
        elif (times := timetable_of(entry.schedule, start_ms or (saved_ms if model.one_off else 0))) is None:
            return None
        elif model.one_off:
            due_ms = times.after(max(start_ms - 1, saved_ms))
        else:
            return Between(times, start_ms, end_ms)
        return Once(due_ms) if due_ms is not None and due_ms < end_ms else _NEVER

    def is_due(self, entry: Any) -> Any:
        """Any scheduler may have sent a one-off run, and the entries are not read again for that."""
        has_run = entry.model.one_off and not self.Model.objects.filter(pk=entry.model.pk, enabled=True).exists()
        return (False, None) if has_run else entry.is_due()

    def on_confirmed(self, entry: Any, *, is_enqueued: bool) -> None:
        """Write only single fields, because other schedulers and the application change the same row."""
        from django.db.models import F
        from django.utils import timezone

        row = self.Model.objects.filter(pk=entry.model.pk)
        if is_enqueued:
            row.update(last_run_at=timezone.now(), total_run_count=F("total_run_count") + 1)
        if entry.model.one_off:
            row.filter(date_changed=entry.model.date_changed).update(enabled=False, total_run_count=0)


def _to_ms(moment: datetime | None) -> int:
    return 0 if moment is None else int(maybe_make_aware(moment).timestamp() * 1000)
