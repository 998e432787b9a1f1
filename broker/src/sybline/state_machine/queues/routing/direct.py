"""The default exchange, which routes by exact routing key (R-1, R-2).

A key is removed with its last binding. A key's queues are kept in binding order, so that all members check them in the
same order and report the same queue in an error.
"""

from collections.abc import Iterator
from typing import Final

from msgspec import msgpack

from sybline.state_machine.checkpoints.pages import Capture, PageReader, Table
from sybline.state_machine.checkpoints.rows import Expand, expand_rows
from sybline.state_machine.queues.queue import Queue

_KEYS_PER_PAGE: Final = 256
_decoder = msgpack.Decoder(list[tuple[str, list[str]]])


def _encode(rows: dict[str, tuple[Queue, ...]]) -> bytes:
    return msgpack.encode([(key, [queue.name for queue in rows[key]]) for key in rows])


class Routing:
    """The bindings of the default exchange: the queues of each routing key."""

    __slots__ = ("bindings", "keys")

    def __init__(self) -> None:
        self.keys: Table[str, tuple[Queue, ...]] = Table(_KEYS_PER_PAGE, _encode)
        self.bindings = 0

    def bind(self, key: str, queue: Queue) -> None:
        """Add a binding that does not exist."""
        self.keys.put(key, (*(self.keys.get(key) or ()), queue))
        queue.keys[key] = None
        self.bindings += 1

    def unbind(self, key: str, queue: Queue) -> None:
        """Remove a binding that exists. A key left without queues disappears."""
        rest = tuple(other for other in self.keys[key] if other is not queue)
        if rest:
            self.keys.put(key, rest)
        else:
            self.keys.remove(key)
        del queue.keys[key]
        self.bindings -= 1

    def unbind_all(self, queue: Queue) -> None:
        """Remove every binding of a queue (Q-4)."""
        for key in list(queue.keys):
            self.unbind(key, queue)

    # --- checkpoints ---
    def dump(self, expand: Expand = expand_rows) -> object:
        """Return the keys and the names of their queues, in order."""
        return expand(self.keys)

    def add_to_checkpoint(self, capture: Capture) -> bytes:
        """Add all bindings to a checkpoint, and return their page numbers."""
        return self.keys.add_to_checkpoint(capture)

    @classmethod
    def load_pages(cls, pages: bytes, reader: PageReader, queues: dict[str, Queue]) -> "Routing":
        """Load the bindings from checkpoint pages."""

        def decode(page: bytes) -> Iterator[tuple[str, tuple[Queue, ...]]]:
            for key, names in _decoder.decode(page):
                yield key, tuple(queues[name] for name in names)

        routing = cls()
        routing.keys.load(pages, reader, decode)
        for key, bound in routing.keys.items():
            routing.bindings += len(bound)
            for queue in bound:
                queue.keys[key] = None
        return routing
