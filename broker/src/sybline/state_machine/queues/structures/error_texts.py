"""The error texts of a queue's messages (N-10). Each distinct text is stored once, and has a number."""

from collections import Counter
from collections.abc import Iterable
from itertools import islice
from typing import Final

from sybline.state_machine.checkpoints.pages import Capture, Paged, PageReader
from sybline.state_machine.checkpoints.rows import Expand, expand_rows
from sybline.state_machine.queues.structures.key_table import END, KeyTable, TextTable
from sybline.state_machine.versions import Stored
from sybline.util.binary import KEYS

NOT_KEPT: Final = "(not kept: the queue has too many different errors)"
_CUT: Final = ": …"
_KIND_CHARACTERS_MAX: Final = 80
# Measured sizes. All members must count alike, so changing one needs a new state version.
_MESSAGE_BYTES: Final = 24
_TEXT_BYTES: Final = 280  # Besides its UTF-8.
_TABLES_BYTES: Final = 1_200
_SPARE_BYTES: Final = 8_192  # Tables are not compacted before this much was removed from them.


class ErrorMemory:
    """The memory that the error texts of all queues take. It is derived, and not checkpointed."""

    __slots__ = ("bytes",)

    def __init__(self) -> None:
        self.bytes = 0


class Trimming(Stored, frozen=True):
    """What the budget has done to the error texts of a queue."""

    texts: int  # Those that were shortened or dropped.
    next_key: int  # Shortening continues here.


def kind_of(text: str) -> str:
    """Return a text's part before the colon, which is usually the type of an exception, marked as cut."""
    return text.partition(":")[0][:_KIND_CHARACTERS_MAX] + _CUT


class ErrorTexts:
    """The latest error text of each message that has one."""

    __slots__ = (
        "_freed_bytes",
        "_memory",
        "_numbers",
        "_of_messages",
        "_texts",
        "_uses",
        "memory_bytes",
        "trimming",
        "utf8_bytes",
    )

    def __init__(self, owner: Paged) -> None:
        """Start empty. `owner` is the parent object, whose checkpoint page references this object's pages."""
        self._of_messages = KeyTable(owner, KEYS)  # The number of each message's text.
        self._texts = TextTable(owner)  # Its keys are those numbers.
        self.trimming: Trimming | None = None
        # The others are derived.
        self._numbers: dict[bytes, int] = {}
        self._uses: Counter[int] = Counter()
        self.utf8_bytes = 0  # Of the distinct texts.
        self.memory_bytes = 0
        self._memory = ErrorMemory()
        self._freed_bytes = 0  # Since the last compaction. It differs between members.

    def count_in(self, memory: ErrorMemory) -> None:
        """Count these texts in another total from now on."""
        self._memory.bytes -= self.memory_bytes
        self._memory = memory
        memory.bytes += self.memory_bytes

    def of(self, key: int) -> str:
        """Return a message's text, or "" if it has none."""
        row = self._of_messages.at(key)
        return "" if row is None else self._texts.utf8_at(row[2]).decode()

    def keys(self) -> Iterable[int]:
        """Return the keys of the messages that have a text."""
        return (row[0] for row in self._of_messages)

    @property
    def distinct(self) -> int:
        """The number of different texts."""
        return len(self._numbers)

    def has(self, text: str) -> bool:
        """Return whether a message has this text."""
        return text.encode() in self._numbers

    def cost(self, messages: int, text: str) -> int:
        """Return the bytes by which `add` would raise `memory_bytes`."""
        of_text = 0 if self.has(text) else len(text.encode()) + _TEXT_BYTES
        return messages * _MESSAGE_BYTES + of_text + (0 if self._numbers else _TABLES_BYTES)

    def add(self, key: int, messages: int, text: str) -> None:
        """Give a text to messages that have none."""
        utf8 = text.encode()
        if (number := self._numbers.get(utf8)) is None:
            number = self._numbers[utf8] = self._texts.end
            self._texts.append(number, 1, utf8)
            self.utf8_bytes += len(utf8)
        self._uses[number] += messages
        for each in range(key, key + messages):
            self._of_messages.insert(each, number)
        self._recount()

    def forget(self, key: int, end: int) -> None:
        """Drop the texts of the messages in [key, end)."""
        numbers = [row[2] for row in self._of_messages.between(key, end)]
        if not numbers:
            return
        self._of_messages.remove(key, end)
        for number in numbers:
            self._uses[number] -= 1
            if not self._uses[number]:
                utf8 = self._texts.utf8_at(number)
                del self._uses[number], self._numbers[utf8]
                self._texts.remove(number, number + 1)
                self.utf8_bytes -= len(utf8)
        self._freed_bytes -= self._recount()
        if self._freed_bytes > self.memory_bytes // 2 + _SPARE_BYTES:
            self._compact()

    def _compact(self) -> None:
        """Free the room of removed entries, which arrays and dicts would keep, and the budget does not count."""
        self._of_messages.compact()
        self._texts.compact()
        self._numbers, self._uses = dict(self._numbers.items()), Counter(dict(self._uses.items()))
        self._freed_bytes = 0

    def keep_only(self, kept: Iterable[tuple[int, int]]) -> None:
        """Drop the texts of all messages outside `kept`, an ascending list of [key, end) ranges."""
        self._of_messages.keep_only(kept)
        self._texts.keep_only((number, number + 1) for number in sorted({row[2] for row in self._of_messages}))
        self._derive()

    def _derive(self) -> None:
        self._numbers = {utf8: number for number, _, utf8 in self._texts}
        self.utf8_bytes = sum(map(len, self._numbers))
        self._uses = Counter()
        for columns in self._of_messages.columns_between(0, END):
            self._uses.update(columns[2])
        self._recount()

    def _recount(self) -> int:
        """Update `memory_bytes` and the total, and return the change."""
        change = (sum(self._sizes()) + _TABLES_BYTES if self._numbers else 0) - self.memory_bytes
        self.memory_bytes += change
        self._memory.bytes += change
        return change

    def _sizes(self) -> tuple[int, int]:
        """Return the memory of the distinct texts, and that of the messages' references to them."""
        return self.utf8_bytes + len(self._numbers) * _TEXT_BYTES, self._of_messages.messages * _MESSAGE_BYTES

    # --- trimming ---
    def trim(self, most: int) -> int:
        """Take one step toward less memory, and return how many messages it visited, up to `most`.

        While the texts take more than the references to them, it shortens the next rare ones. Otherwise that would
        gain little, and the oldest messages lose their texts.
        """
        of_texts, of_messages = self._sizes()
        if of_texts <= of_messages:
            rows = list(islice(self._of_messages, most))
            for key, _, _ in rows:
                self.count_trimmed(self.of(key), 1)
            self.forget(0, rows[-1][0] + 1)
            return len(rows)
        start = (
            0 if self.trimming is None or self.trimming.next_key >= self._of_messages.end else self.trimming.next_key
        )
        rows = list(islice(self._of_messages.between(start, END), most))
        for key, _, number in rows:
            utf8 = self._texts.utf8_at(number)
            # Such texts have at least half of `of_texts`, so every pass over the messages frees much.
            if 2 * (len(utf8) + _TEXT_BYTES) > self._uses[number] * _MESSAGE_BYTES:
                self._shorten(key, utf8.decode())
        self._record_trimming(0, rows[-1][0] + 1)
        return len(rows)

    def _shorten(self, key: int, text: str) -> None:
        """Replace a text by its kind, a kind by the notice, and the notice by nothing."""
        self.count_trimmed(text, 1)
        self.forget(key, key + 1)
        if text != NOT_KEPT:
            self.add(key, 1, NOT_KEPT if text == kind_of(text) else kind_of(text))

    def count_trimmed(self, text: str, messages: int) -> None:
        """Count messages that do not keep this text, unless it is itself the rest of a trimmed one."""
        if text not in (NOT_KEPT, kind_of(text)):
            self._record_trimming(messages)

    def _record_trimming(self, texts: int, next_key: int | None = None) -> None:
        self._texts.owner.mark_dirty()
        before = self.trimming or Trimming(0, 0)
        self.trimming = Trimming(before.texts + texts, before.next_key if next_key is None else next_key)

    # --- checkpoints ---
    @property
    def _parts(self) -> tuple[KeyTable, ...]:
        return (self._of_messages, self._texts) if self._numbers else ()

    def add_to_checkpoint(self, capture: Capture) -> tuple[bytes, ...]:
        """Add the tables to a checkpoint unless they are empty, and return their page numbers."""
        return tuple(part.add_to_checkpoint(capture) for part in self._parts)

    def load_pages(self, pages: tuple[bytes, ...], trimming: Trimming | None, reader: PageReader) -> None:
        """Fill this empty object from checkpoint pages."""
        self.trimming = trimming
        if pages:
            for part, column in zip((self._of_messages, self._texts), pages, strict=True):
                part.load_pages(column, reader)
            self._derive()

    def dump(self, expand: Expand = expand_rows) -> list[object]:
        """Return the contents in a canonical form, for comparing states."""
        return [*map(expand, self._parts), *filter(None, (self.trimming,))]
