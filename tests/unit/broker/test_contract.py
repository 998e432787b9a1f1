"""The gRPC API only grows: programs that were written for a release find all names, numbers and types that it had.

`tests/data/contract.txt` has a line for each. `make proto` adds those that are new. A line may be changed or removed
only if no release had it.
"""

from collections.abc import Iterator
from typing import Any, Final

from google.protobuf.descriptor import FieldDescriptor

from sybline.v1 import (
    accounts_pb2,
    admin_pb2,
    backups_pb2,
    exchanges_pb2,
    messaging_pb2,
    mq_pb2,
    queues_pb2,
    results_pb2,
    streams_pb2,
    vhosts_pb2,
)
from tests.support.repository import ROOT

KEPT: Final = ROOT / "tests/data/contract.txt"
FILES: Final = (
    accounts_pb2,
    admin_pb2,
    backups_pb2,
    exchanges_pb2,
    messaging_pb2,
    mq_pb2,
    queues_pb2,
    results_pb2,
    streams_pb2,
    vhosts_pb2,
)
_TYPES: Final = {
    getattr(FieldDescriptor, name): name.removeprefix("TYPE_").lower()
    for name in dir(FieldDescriptor)
    if name.startswith("TYPE_")
}


def _lines() -> Iterator[str]:
    """Return a line for each method, field and value of the API."""
    for file in FILES:
        described = file.DESCRIPTOR
        for service in described.services_by_name.values():
            for method in service.methods:
                taken, given = (
                    f"{'stream ' * is_stream}{type_.full_name}"
                    for type_, is_stream in (
                        (method.input_type, method.client_streaming),
                        (method.output_type, method.server_streaming),
                    )
                )
                yield f"{method.full_name}({taken}) returns ({given})"
        for enum in described.enum_types_by_name.values():
            yield from _values(enum)
        for message in described.message_types_by_name.values():
            yield from _fields(message)


def _values(enum: Any) -> Iterator[str]:
    for value in enum.values:
        yield f"{enum.full_name} {value.number}: {value.name}"


def _fields(message: Any) -> Iterator[str]:
    for field in message.fields:
        kind = field.message_type or field.enum_type
        type_ = _TYPES[field.type] if kind is None else kind.full_name
        how = "repeated " * field.is_repeated + "optional " * field.has_presence
        choice = f" of {field.containing_oneof.name}" if field.containing_oneof else ""
        yield f"{message.full_name} {field.number}: {how}{type_} {field.name}{choice}"
    for enum in message.enum_types:
        yield from _values(enum)
    for nested in message.nested_types:
        yield from _fields(nested)


def test_api_is_backward_compatible() -> None:
    """Otherwise a program that was written for it fails, or reads a wrong field."""
    kept, found = KEPT.read_text(encoding="utf-8").splitlines(), set(_lines())
    assert not [line for line in kept if line not in found]
    assert found <= set(kept), "`make proto` keeps what is new"


if __name__ == "__main__":
    before = set(KEPT.read_text(encoding="utf-8").splitlines()) if KEPT.exists() else set()
    KEPT.write_text("".join(f"{line}\n" for line in sorted(before | set(_lines()))), encoding="utf-8")
