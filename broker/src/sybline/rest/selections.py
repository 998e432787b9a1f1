"""Rejects requests with an explicitly empty filter, which the API would treat as "select everything".

In protobuf, an empty list or a zero is indistinguishable from an omitted field, and some methods then act on
everything. JSON can distinguish them, and `"ids": []` is what a script sends when it has found nothing.
"""

from typing import Any, Final

from sybline.service.errors import TrustedText
from sybline.service.validation import invalid

_REDRIVE: Final = "sybline.v1.RedriveMessagesRequest"
_END_SESSIONS: Final = "sybline.v1.EndSessionsRequest"
_PURGE_MATCHING: Final = "sybline.v1.PurgeMatchingRequest"
_RUN_MATCHING: Final = "sybline.v1.RunMatchingRequest"
_CHANGES_WITH_COUNT: Final = (_RUN_MATCHING, _PURGE_MATCHING, "sybline.v1.CancelMatchingRequest")
_CHANGES_BY_FILTER: Final = (*_CHANGES_WITH_COUNT, "sybline.v1.RedriveMatchingRequest")
_REDRIVE_SELECTORS: Final = ("ids", "count", "reason")


def reject_empty_selection(message: str, given: dict[str, Any]) -> None:
    """Reject an explicitly empty selection. `message` is the full name of the request's protobuf type.

    Raises:
        CallError: The request has a selection that is empty, and the method would act on everything.
    """
    if message == _END_SESSIONS and "id" in given and not given["id"]:
        raise invalid("id", "id is empty; leave it out to end all sessions of the user")
    if message in _CHANGES_WITH_COUNT and given.get("count", 0) is None:
        raise invalid("count", "count is null; leave it out to select all that match")
    if message in _CHANGES_BY_FILTER and isinstance(conditions := given.get("filter"), dict):
        for name, value in conditions.items():
            if value is None:  # A script has not found the value, and the other conditions select more.
                raise invalid("filter", "the condition {} is null; leave it out to select any", name)
    if message == _REDRIVE:
        named = [name for name in _REDRIVE_SELECTORS if name in given]
        if named and all(_is_empty(given[name], is_number=name == "count") for name in named):
            raise invalid(named[0], "{} selects no messages; leave it out to redrive all", TrustedText(named[0]))


def _is_empty(value: Any, *, is_number: bool) -> bool:
    if is_number and isinstance(value, str):
        try:
            return not float(value)
        except ValueError:
            return False  # The type check rejects it later.
    return not value
