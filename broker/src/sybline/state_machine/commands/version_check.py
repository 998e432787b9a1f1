"""Checks at import that every command and field declares its state version, because the gates derive from those."""

from collections.abc import Iterator
from typing import get_args, get_origin, get_type_hints  # noqa: TID251 - only for our own classes

from sybline.state_machine.versions import KNOWN, Stored, StoredMap, Versioned, versioned_fields

_RECIPE = "see docs/internals/state-machine.md, Changing it"


def check_declared_versions(command: type[Stored]) -> None:
    """Raise TypeError if a member of an earlier release could get this command with a field that it cannot read."""
    if "since" not in vars(command):
        raise TypeError(f"{command.__name__} must declare `since`, the first state version that has it; {_RECIPE}")
    _check_structure(command, None)


def _check_structure(cls: type[Versioned], nested_since: int | None) -> None:
    """`nested_since` is the version of the field that holds the structure, if it is not written on its own."""
    fields, types, newest = versioned_fields(cls), get_type_hints(cls), cls.since
    if unknown := cls.fields_since.keys() - types.keys():
        raise TypeError(f"`fields_since` of {cls.__name__} names {', '.join(sorted(unknown))}, which is not a field")
    for name, default, since in fields:
        field = f"{cls.__name__}.{name}"
        if since is None:
            raise TypeError(f"{field} must be in `fields_since`, with the first state version that has it; {_RECIPE}")
        if since > KNOWN:
            raise TypeError(f"{field} has the state version {since}, so raise versions.KNOWN from {KNOWN}")
        if issubclass(cls, StoredMap):
            # msgspec omits a default only if the value is the same object, which equal numbers above 256 are not.
            if since > cls.since and default:
                raise TypeError(f"the default of {field} must be 0, False or empty, or earlier releases would get it")
        elif nested_since is not None and since > max(nested_since, cls.since):
            raise TypeError(f"{field} cannot be added, because {cls.__name__} is nested and so is written whole")
        elif max(since, cls.since) < newest:
            raise TypeError(f"{field} follows a newer field, which would move it in the records of earlier releases")
        newest = max(newest, since)
        for nested in _structures_in(types[name]):
            _check_structure(nested, max(since, cls.since, nested_since or since))


def _structures_in(annotation: object) -> Iterator[type[Versioned]]:
    if get_origin(annotation) is None and isinstance(annotation, type) and issubclass(annotation, Versioned):
        yield annotation
    for argument in get_args(annotation):
        yield from _structures_in(argument)
