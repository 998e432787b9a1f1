"""The two names of each queue limit, such as `deliveries` in memory and `max_attempts` in an export. Files use either.

A JSON file that release 0.11.0 exported has each limit under both names, and a user may have edited only one. Its
`exported_limits` has the original values; the value that differs from the original wins. The cluster's value cannot
serve as the original: once the edit is applied, the unedited value would differ, and a second apply would revert it.
"""

import re
from collections.abc import Mapping
from typing import Any, Final

from sybline import limits
from sybline.queue_options import LIMITS, InvalidOption

NO_LIMIT: Final = "no limit"  # The largest `max_messages` of a queue, under its new name.
EXPORTED: Final = "exported_limits"  # The record, such as "max_messages=500 max_attempts=3".
SETTINGS_PREFIX: Final = "queues."  # The settings for the limits have the same names after it.
_RECORDED: Final = re.compile(rf"({'|'.join(each.name for each in LIMITS)})=([0-9]{{1,20}})")


def rename_limits_for_export(entry: Mapping[str, Any], prefix: str = "") -> dict[str, Any]:
    """Rename the limits of a queue or of the settings from their old names to those that an export uses."""
    names = {prefix + each.key: each.name for each in LIMITS if prefix + each.key in entry}
    spelled = {prefix + names[key] if key in names else key: value for key, value in entry.items()}
    if spelled.get("max_messages") == limits.QUEUE_NUMBER_MAX:
        spelled["max_messages"] = NO_LIMIT
    return spelled


def merge_limits(entry: Mapping[str, Any], prefix: str = "") -> dict[str, Any]:
    """Return a file's queue or settings with both names of each limit merged under the old name.

    Raises:
        InvalidOption: the two names of a limit contradict each other, or `exported_limits` is malformed.
    """
    merged = dict(entry)
    exported = _parse_exported_limits(prefix + EXPORTED, merged.pop(prefix + EXPORTED, ""))
    # Removing one name of a limit removes the limit. Removing all old or all new names only tidies the file.
    has_both = any(prefix + each.key in entry for each in LIMITS) and any(
        prefix + each.name in entry for each in LIMITS
    )
    for each in LIMITS:
        old, new = prefix + each.key, prefix + each.name
        given = [merged.pop(name) for name in (old, new) if name in merged]
        edited = {value for value in given if int(value or 0) != exported.get(each.name)}
        if len(edited) > 1:
            raise InvalidOption(new, f"{old} is the old name of {new}, and their values differ: use only one of them")
        if edited:
            merged[old] = edited.pop()
        elif len(given) == (2 if has_both else 1):
            merged[old] = given[0]
    return merged


def _parse_exported_limits(key: str, text: str) -> dict[str, int]:
    record = {}
    for part in text.split():
        if (found := _RECORDED.fullmatch(part)) is None:
            raise InvalidOption(
                key, f"{key} is not in the exported format; remove it, and give each limit under only one name"
            )
        record[found[1]] = int(found[2])
    return record
