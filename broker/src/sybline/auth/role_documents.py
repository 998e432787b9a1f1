"""Parses and writes JSON role documents (wire contract §9). Errors keep the original Sybline's texts (§6).

This module covers only the syntax. `state_machine/accounts/roles.py` decides what a permission means.
"""

import json
import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Any, Final

from sybline import limits
from sybline.documents.document import DocumentError
from sybline.documents.json_reader import parse_json
from sybline.state_machine.commands import Permission
from sybline.state_machine.permissions.actions import (
    ADMIN_ACTIONS,
    ANY,
    NAMED_ACTIONS,
    Action,
    is_pattern,
    mailbox_pattern,
)

_ALLOW: Final = "allow"
_DENY: Final = "deny"
_CONTROL: Final = re.compile(r"[\x00-\x1f\x7f-\x9f]")
_SECOND_ENTRY: Final = re.compile(r",\s*(allow|deny)\s*:")  # Read as part of a name, it would deny nothing.
_ACTIONS: Final = {action.value: action for action in Action}
# Wildcard syntax of other products. Read as a literal name, it would not deny what its author meant to deny.
_FOREIGN_PATTERN: Final = re.compile(
    r"\*(?!$)"  # a `*` before the end
    r"|[\\^\[|?].*\*$"  # signs of regular expressions and globs before the `*`
    r"|(^|\W)\.\*$"  # `.*` as in a regular expression; in `secret.*` the dot belongs to the name
    r"|(^|[./])[#>+]([./]|$)"  # a wildcard as a whole word: AMQP, MQTT, NATS
    r"|^\^"
)


class BadRoleDocument(Exception):
    """A role document is invalid. `values` fill the `{}` placeholders of the message `template`."""

    def __init__(self, template: str, *values: str | int) -> None:
        super().__init__(template, *values)
        self.template = template
        self.values = values


@dataclass(frozen=True, slots=True)
class RoleDocument:
    """A parsed role document: the role's name and permissions."""

    name: str
    permissions: tuple[Permission, ...]  # One per action, in document order.
    merged: tuple[Permission, ...] = ()  # Those whose action appears more than once in the document.

    @property
    def has_patterns(self) -> bool:
        """Return whether any allow or deny entry is a wildcard pattern, such as `orders.*`."""
        return any(is_pattern(entity) for each in self.permissions for entity in (*each.allow, *each.deny))


def parse_role_document(raw: str) -> RoleDocument:
    """Return the name and permissions of a role document. Other top-level keys are ignored.

    As in the original Sybline, an action may appear more than once, and its entries are then merged. Entries are given
    as a comma-separated string, or as an array with one entry per item, which allows commas in names.

    Raises:
        BadRoleDocument: the text is not a role document.
    """
    document = _parse_json(raw)
    name = _parse_name(document)
    found = document.values_of("actions")
    if not found:
        raise BadRoleDocument("missing actions")
    if not all(isinstance(each, _JsonObjectPairs) for each in found):
        raise BadRoleDocument("invalid actions: must be a JSON object")
    actions = _JsonObjectPairs(pair for each in found for pair in each)
    if not actions:
        raise BadRoleDocument("no actions provided under actions")
    given = {field: actions.values_of(field) for field, _ in actions}
    permissions = {field: _parse_permission(field, values) for field, values in given.items()}
    merged = tuple(permissions[field] for field, values in given.items() if len(values) > 1)
    return RoleDocument(name, tuple(permissions.values()), merged)


def show_permission(permission: Permission) -> str:
    """Return a permission as one line, such as `deny:q1,allow:*`."""
    return ",".join(_format_entries(permission))


def _format_entries(permission: Permission) -> list[str]:
    return [*(f"{_DENY}:{each}" for each in permission.deny), *(f"{_ALLOW}:{each}" for each in permission.allow)]


def write_role_document(name: str, permissions: Iterable[Permission]) -> str:
    """Serialize a role as JSON. Callers validate structured roles by passing the result to `parse_role_document`.

    Raises:
        BadRoleDocument: an entity is given for an action that takes none.
    """
    actions: dict[str, list[str]] = {}
    for permission in permissions:
        entries = actions.setdefault(permission.action, [])
        action, is_any = _ACTIONS.get(permission.action), {*permission.allow, *permission.deny} == {ANY}
        if action not in ADMIN_ACTIONS or (action in NAMED_ACTIONS and not is_any):
            entries += _format_entries(permission) or [""]  # The parser rejects a permission without entries.
        elif not is_any:
            raise BadRoleDocument("invalid entity: {} accepts only '*', not resource names", permission.action)
        else:
            entries.append(_DENY if permission.deny else _ALLOW)
    return json.dumps({"role": name, "actions": {action: _join_entries(each) for action, each in actions.items()}})


def _join_entries(entries: list[str]) -> str | list[str]:
    """Return the entries as a comma-separated string, or as a list if any entry contains a comma.

    The string is preferred so that serializing an existing role again reproduces its stored JSON.
    """
    return entries if any("," in each for each in entries) else ",".join(entries)


# --- JSON, strictly ---
class _JsonObjectPairs(tuple[tuple[str, Any], ...]):
    """A JSON object as a tuple of pairs, which preserves duplicate keys."""

    __slots__ = ()

    def values_of(self, key: str) -> list[Any]:
        """Return the values of a key, in order."""
        return [value for each, value in self if each == key]


def _parse_json(raw: str) -> _JsonObjectPairs:
    try:
        document = parse_json(raw.encode(errors="surrogatepass"), build_object=_JsonObjectPairs)
    except DocumentError as error:
        # The reason quotes nothing from the text, because duplicate keys are allowed here.
        reason = error.reason.removeprefix("not valid JSON: ")
        if error.line is None or error.column is None:
            raise BadRoleDocument(f"role is not valid JSON: {reason}") from error
        template = f"role is not valid JSON: cannot be read at line {{}} column {{}}; {reason}"
        raise BadRoleDocument(template, error.line, error.column) from error
    if not isinstance(document, _JsonObjectPairs):
        raise BadRoleDocument("role is not valid JSON: must be an object")
    return document


# --- names ---
def _parse_name(document: _JsonObjectPairs) -> str:
    names = document.values_of("role")
    if not names or not all(isinstance(name, str) for name in names):
        raise BadRoleDocument("missing role name")
    name: str = names[0]
    if len(name) <= 1:
        raise BadRoleDocument("role name must have length >1")
    size = len(name.encode())
    if size > limits.ROLE_NAME_BYTES_MAX:
        most = limits.ROLE_NAME_BYTES_MAX
        raise BadRoleDocument("role name of {} bytes exceeds the limit of {} bytes", size, most)
    if _CONTROL.search(name):
        raise BadRoleDocument("role name must not contain control characters: {}", name)
    if name != name.strip():
        raise BadRoleDocument("role name must not begin or end with white space: {}", name)
    for other in names:
        if other != name:
            raise BadRoleDocument("role name is given twice: {} and {}", name, other)
    return name


# --- permissions ---
def _parse_permission(field: str, values: Sequence[object]) -> Permission:
    """Return the permission for an action from all the values that a document gives it."""
    action = _ACTIONS.get(field)
    if action is None:
        raise BadRoleDocument("invalid field found: {}", field)
    entries: list[tuple[str, str]] = []
    for value in values:
        takes_names = action not in ADMIN_ACTIONS or action in NAMED_ACTIONS
        if takes_names and isinstance(value, list) and value and all(isinstance(each, str) for each in value):
            entries += [_parse_entry(each, action) for each in value]
        elif not isinstance(value, str):
            raise BadRoleDocument("invalid permission: {} must be a string", field)
        elif action in ADMIN_ACTIONS and not (action in NAMED_ACTIONS and ":" in value):
            entries.append((_check_allow_or_deny(value, action), ANY))
        else:
            entries += [_parse_entry(each, action) for each in value.split(",")]
    # The dicts remove duplicates and keep the document order.
    allow = dict.fromkeys(entity for verdict, entity in entries if verdict == _ALLOW)
    deny = dict.fromkeys(entity for verdict, entity in entries if verdict == _DENY)
    if action in ADMIN_ACTIONS and ANY in deny:
        allow, deny = {}, {ANY: None}  # The state machine accepts only one verdict for such an action.
    return Permission(action=action.value, allow=tuple(allow), deny=tuple(deny))


def _parse_entry(entry: str, action: Action) -> tuple[str, str]:
    """Split `allow:<entity>` or `deny:<entity>` at the first colon, and validate both parts."""
    verdict, separator, entity = entry.strip().partition(":")
    if not separator:
        raise BadRoleDocument("invalid number of parts: {} of {} is not allow:<name> or deny:<name>", entry, action)
    entity = entity.strip()
    size = len(entity.encode())
    if not 1 <= size <= limits.QUEUE_NAME_BYTES_MAX:
        raise BadRoleDocument(
            "invalid entity length: {} has a name of {} bytes, allowed are 1 to {}",
            action,
            size,
            limits.QUEUE_NAME_BYTES_MAX,
        )
    if _CONTROL.search(entity):
        raise BadRoleDocument("invalid entity: {} must not contain control characters", entity)
    if _SECOND_ENTRY.search(entity):
        raise BadRoleDocument("invalid entity: {} contains a second entry; give each name separately", entity)
    allows_mailboxes = verdict.strip() == _ALLOW and entity == mailbox_pattern(entity)
    if _FOREIGN_PATTERN.search(entity) and not allows_mailboxes:
        raise BadRoleDocument(
            "invalid entity: {} is not a supported pattern; write a name, or a prefix followed by '*'", entity
        )
    return _check_allow_or_deny(verdict.strip(), action), entity


def _check_allow_or_deny(verdict: str, action: Action) -> str:
    if verdict not in (_ALLOW, _DENY):
        raise BadRoleDocument("action can only be: deny or allow, for {} it is {}", action, verdict)
    return verdict
