"""Every list and map of every request of the API, from the descriptors, and requests that fill them."""

import importlib
import pkgutil
from collections.abc import Iterator
from typing import Any, NamedTuple

from google.protobuf.message_factory import GetMessageClass

from sybline import limits, v1
from sybline.service.request_counts import entries_max
from sybline.util.binary import encode_varint

METHODS = [
    method
    for module in pkgutil.iter_modules(v1.__path__)
    if module.name.endswith("_pb2")
    for service in importlib.import_module(f"sybline.v1.{module.name}").DESCRIPTOR.services_by_name.values()
    for method in service.methods
]
FLOOD_BYTES = limits.MESSAGE_BYTES_MAX - 100


def delimited(number: int, content: bytes) -> bytes:
    """Encode a length-delimited field."""
    return encode_varint(number << 3 | 2) + encode_varint(len(content)) + content


class RequestList(NamedTuple):
    """A list or map in the request of a method."""

    method: Any
    fields: tuple[Any, ...]  # From the request down to the list.

    def __str__(self) -> str:
        return f"{self.method.containing_service.name}.{self.method.name}:{self.path}"

    @property
    def path(self) -> str:
        return ".".join(each.name for each in self.fields)

    @property
    def kind(self) -> Any:
        return GetMessageClass(self.method.input_type)

    @property
    def limit(self) -> int:
        return entries_max(self.path)

    @property
    def is_packed(self) -> bool:
        field = self.fields[-1]
        return field.type not in (field.TYPE_STRING, field.TYPE_BYTES, field.TYPE_MESSAGE)

    def encode(self, entries: int) -> bytes:
        """Return a request with so many small entries. Those of a map have different keys."""
        field = self.fields[-1]
        if self.is_packed:
            return self._nest(delimited(field.number, b"\x81\x01" * entries))
        if field.message_type is None:
            return self._nest(delimited(field.number, b"x") * entries)
        if field.message_type.GetOptions().map_entry:
            return self._nest(b"".join([delimited(field.number, delimited(1, b"%x" % at)) for at in range(entries)]))
        return self._nest(delimited(field.number, b"") * entries)

    def flood(self) -> bytes:
        """Return a request of the largest size, with the smallest entries."""
        number = self.fields[-1].number
        if self.is_packed:
            return self._nest(delimited(number, b"\1" * FLOOD_BYTES))
        return self._nest((entry := delimited(number, b"")) * (FLOOD_BYTES // len(entry)))

    def _nest(self, content: bytes) -> bytes:
        for field in reversed(self.fields[:-1]):
            content = delimited(field.number, content)
        return content


def _find_lists(kind: Any, above: tuple[Any, ...] = ()) -> Iterator[tuple[Any, ...]]:
    for field in kind.fields:
        if field.is_repeated:
            yield (*above, field)
        if field.message_type is not None:
            yield from _find_lists(field.message_type, (*above, field))


LISTS = [RequestList(method, fields) for method in METHODS for fields in _find_lists(method.input_type)]
