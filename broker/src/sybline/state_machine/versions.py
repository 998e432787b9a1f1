"""The version of the replicated state: which commands, fields and rules all members of a cluster know.

Every member applies the same log, so all of them must understand each entry in the same way. The version is a number in
the state. It begins at FIRST and rises by a `RaiseVersion` in the log, which the leader proposes only once every voter
and learner has said that it knows the next version. A new command, field or rule is used from its version on, never
before. `docs/internals/state-machine.md` lists what each version brought and says how to add to it.
"""

from collections.abc import Mapping
from functools import cache
from typing import ClassVar, Final, NamedTuple

from msgspec import Struct, structs

FIRST: Final = 1  # of the first release, whose members say nothing of versions
KNOWN: Final = 2  # the newest version that this program knows


def too_old(version: int) -> str:
    """Return the error text for a state or an entry of a version that this program does not know."""
    return (
        f"the replicated state is of version {version}, and this program knows versions up to {KNOWN}: start a newer "
        "version of Sybline"
    )


class Stored(Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """Base of all structures in the log or in a checkpoint. They grow by fields at their end, each with a default.

    A field with its default is not written as long as no later field differs from its own. So what a program writes is
    known to every program of the state's version. A field that this program does not know is an error, never dropped.
    Structures within another one do not grow: the outer one gets the field.
    """

    since: ClassVar[int] = FIRST  # the state's version from which on this may be written
    fields_since: ClassVar[Mapping[str, int]] = {}  # the same for the fields that came later


def needed_by(value: Stored) -> int:
    """Return the version that a cluster must have reached before this may be written."""
    used = (field.since for field in _later_fields(type(value)) if getattr(value, field.name) != field.default)
    return max(used, default=type(value).since)


def trimmed(value: Stored) -> Stored | list[object]:
    """Return what to encode for a value: the value itself, or its fields without those at the end that are not used."""
    unused = 0
    for field in reversed(_later_fields(type(value))):
        if getattr(value, field.name) != field.default:
            break
        unused += 1
    if not unused:
        return value
    tag, fields = value.__struct_config__.tag, structs.astuple(value)[:-unused]
    return list(fields) if tag is None else [tag, *fields]


class _LaterField(NamedTuple):
    name: str
    default: object
    since: int


@cache
def _later_fields(cls: type[Stored]) -> tuple[_LaterField, ...]:
    """Return the fields that came after the first version, in order; they are the last ones."""
    defaults = dict(zip(reversed(cls.__struct_fields__), reversed(cls.__struct_defaults__), strict=False))
    return tuple(_LaterField(name, defaults[name], since) for name, since in cls.fields_since.items())
