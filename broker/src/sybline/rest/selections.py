"""Keeps an empty selection from meaning "everything".

By gRPC, an empty list or a zero cannot be told from a field that is left out, and some methods then act on everything.
In JSON they can, and `"ids": []` is what a script sends when it has found nothing.
"""

from typing import Any, Final

from sybline.api.error_texts import Word
from sybline.api.validation import invalid

REDRIVE: Final = "sybline.v1.RedriveMessagesRequest"
_END_SESSIONS: Final = "sybline.v1.EndSessionsRequest"
_REDRIVE_SELECTORS: Final = ("ids", "count", "reason")


def check_selection(message: str, given: dict[str, Any]) -> dict[str, Any]:
    """Return the fields for a message, given by its full name. A redrive may have `all`, which is removed.

    Raises:
        CallError: The request selects nothing, and the method would act on everything.
    """
    if message == _END_SESSIONS and "id" in given and not given["id"]:
        raise invalid("id", "id is empty; leave it out to end all sessions of the user")
    if message != REDRIVE:
        return given
    selected = [name for name in _REDRIVE_SELECTORS if not _is_empty(given.get(name), is_number=name == "count")]
    is_all = given.get("all", False)
    if not isinstance(is_all, bool):
        raise invalid("all", "all must be true or false")
    if is_all and {"ids", "count"} & {*selected}:
        raise invalid("all", "all cannot be combined with {}", Word(selected[0]))
    # A request that only names queues keeps the meaning that it has by gRPC.
    names_only_queues = given and all(value and name != "all" for name, value in given.items()) and "count" not in given
    if not (is_all or selected or names_only_queues):
        raise invalid("ids", 'the request selects no messages: give ids, count or reason, or "all": true')
    return {name: value for name, value in given.items() if name != "all"}


def _is_empty(value: Any, *, is_number: bool) -> bool:
    if is_number and isinstance(value, str):
        try:
            return not float(value)
        except ValueError:
            return False  # it is rejected later, with the type that is expected
    return not value
