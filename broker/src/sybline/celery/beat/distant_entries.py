"""The entries that django-celery-beat does not load yet, such as the crontabs of other hours (ADR-0063).

They must be listed, and caught up after an outage. But building thousands of them takes seconds, so they are read in
pages between the due runs, and kept through the package's reloads while their rows stay the same.
"""

from itertools import islice
from typing import Any, Final

_PAGE_ROWS: Final = 250
_CRONTAB_FIELDS: Final = ("minute", "hour", "day_of_week", "day_of_month", "month_of_year", "timezone")
_SCHEDULE_COLUMNS: Final = (*(f"crontab__{each}" for each in _CRONTAB_FIELDS), "clocked__clocked_time")


def read_versions(rows: Any) -> dict[str, tuple[Any, ...]]:
    """Return the values of a query's rows by their names. `date_changed` alone would miss a bulk update."""
    columns = [each.attname for each in rows.model._meta.concrete_fields if each.name != "name"]
    return {each[0]: each for each in rows.prefetch_related(None).values_list("name", *columns, *_SCHEDULE_COLUMNS)}


class DistantEntries:
    """Knows which of these rows have an entry, and which are still to be read."""

    def __init__(self) -> None:
        self.entries: dict[str, Any] = {}  # By their keys in the schedule.
        self.unread: set[str] = set()  # The names of rows.
        self._versions: dict[str, tuple[Any, ...]] = {}

    def follow(self, versions: dict[str, tuple[Any, ...]]) -> None:
        """Take the present rows, and forget the entries of those that have changed or gone."""
        same = {name for name, version in versions.items() if self._versions.get(name) == version} - self.unread
        self.entries = {key: entry for key, entry in self.entries.items() if row_name(entry) in same}
        self._versions, self.unread = versions, versions.keys() - same

    def next_page(self) -> set[str]:
        """Return the names of the rows to read next."""
        return set(islice(self.unread, _PAGE_ROWS))

    def add(self, page: set[str], entries: dict[str, Any]) -> dict[str, Any]:
        """Keep and return a page's entries. The application's class may have left rows out, or added other entries."""
        added = {key: entry for key, entry in entries.items() if row_name(entry) in page}
        self.entries |= added
        self.unread -= page
        return added


def row_name(entry: Any) -> str | None:
    """Return the name of an entry's row, or None if it has none."""
    return entry.model.name if hasattr(entry, "model") else None
