"""The version of the replicated state: which commands, fields and rules all members of a cluster support.

Every member applies the same log, so all must interpret each entry alike. The version is a number in the state. It
starts at FIRST and is raised by a `RaiseVersion` entry, which the leader proposes only once every voter and learner has
announced support. A new command, field or rule is never used before its version. `docs/internals/state-machine.md`
lists the changes of each version and explains how to add one.
"""

from collections.abc import Iterable, Mapping
from functools import cache
from typing import ClassVar, Final, NamedTuple

from msgspec import Struct, structs

FIRST: Final = 1  # The version of release 0.1.0, whose members announce none.
KNOWN: Final = 4  # the newest version that this program knows
FREE_NAMES_SINCE: Final = 4  # Earlier members reject `*`, commas and surrounding white space in requests (Z-2).
IMPORTED_HASHES_SINCE: Final = 4  # Earlier members cannot verify RabbitMQ's password hashes (U-6).


def too_old(version: int) -> str:
    """Return the error text for a state or an entry of a version that this program does not know."""
    return (
        f"the replicated state is of version {version}, and this program knows versions up to {KNOWN}: start a newer "
        "version of Sybline"
    )


class Stored(Struct, frozen=True, array_like=True, forbid_unknown_fields=True, gc=False):
    """The base of all structures in the log or in a checkpoint. They grow by trailing fields with defaults.

    Trailing fields that have their default are not written, so every program of the state's version can read the
    result. An unknown field is an error and is never dropped. Nested structures do not grow; add the field to the outer
    one. They are plain data without cycles, so the garbage collector need not track them.
    """

    since: ClassVar[int] = FIRST  # The state version from which this may be written.
    fields_since: ClassVar[Mapping[str, int]] = {}  # The same for fields that were added later.

    def new_names(self) -> Iterable[str]:
        """Return the names and keys that this adds to the state. Clients must be able to use them at every member."""
        return ()

    def values_since(self) -> int:
        """Return the version from which members support the values of its fields."""
        return FIRST


def needed_by(value: Stored) -> int:
    """Return the version that a cluster must have reached before this may be written."""
    used = (field.since for field in _later_fields(type(value)) if getattr(value, field.name) != field.default)
    needed = max(type(value).since, value.values_since(), *used)
    for name in value.new_names():
        if "," in name or name == "*" or name != name.strip():
            return max(needed, FREE_NAMES_SINCE)
    return needed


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
