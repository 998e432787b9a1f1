"""The tables of the queues and users that a controller manages, such as the operator (ADR-0017).

The command handlers are in `owned`. An owner restricts only other controllers; administrators can still change
everything.
"""

from typing import ClassVar, Final

from msgspec import msgpack, structs

from sybline.state_machine.checkpoints.pages import Capture, PageReader, Table
from sybline.state_machine.checkpoints.rows import Expand, expand_rows
from sybline.state_machine.commands import Owner, PasswordHash
from sybline.state_machine.versions import Stored, without_trailing_defaults
from sybline.state_machine.vhosts.names import QueueKey

_ROWS_PER_PAGE: Final = 64


class OwnedUser(Stored, frozen=True):
    """The owner of a user, and the state of its password rotation."""

    owner: Owner
    epoch: int  # The user's epoch. If it has another one now, its password was set by hand, and the rest is void.
    revision: int  # The log index of the last rotation. A rotation keeps the epoch, so that logins and leases stay.
    password_version: str  # Chosen by the owner. It is empty until the owner has delivered the password.
    previous: PasswordHash | None = None
    previous_until_ms: int = 0
    is_held: bool = False  # A restore has disabled the user, and the owner's next password enables it (M-6).
    fields_since: ClassVar = {"is_held": 4}


_queues_decoder = msgpack.Decoder(list[tuple[QueueKey, Owner]])
_users_decoder = msgpack.Decoder(list[tuple[str, OwnedUser]])
_pages_decoder = msgpack.Decoder(tuple[bytes, bytes])


def _encode(rows: dict[QueueKey, Owner] | dict[str, OwnedUser]) -> bytes:
    return msgpack.encode([(name, without_trailing_defaults(row)) for name, row in rows.items()])


class Ownership:
    """The owners of queues and users, by name."""

    __slots__ = ("queues", "users")

    def __init__(self) -> None:
        self.queues: Table[QueueKey, Owner] = Table(_ROWS_PER_PAGE, _encode)
        self.users: Table[str, OwnedUser] = Table(_ROWS_PER_PAGE, _encode)

    def release_queue(self, key: QueueKey) -> None:
        """Remove the owner of a queue, if it has one."""
        if key in self.queues:
            self.queues.remove(key)

    def release_user(self, name: str) -> None:
        """Remove a user's owner, if any, and the previous password that is kept during a rotation."""
        if name in self.users:
            self.users.remove(name)

    def is_disabled_by_restore(self, name: str) -> bool:
        """Return whether a restored user is disabled until its controller applies it again."""
        return name in self.users and self.users[name].is_held

    def clear_disabled_by_restore(self, name: str) -> None:
        """Clear the flag that disables a restored user until its controller reapplies it."""
        self.users.put(name, structs.replace(self.users[name], is_held=False))

    # --- checkpoints ---
    def dump(self, expand: Expand = expand_rows) -> bytes:
        """Return the contents in a canonical form, for comparing states."""
        return msgpack.encode((expand(self.queues), expand(self.users)))

    def add_to_checkpoint(self, capture: Capture) -> bytes:
        """Add the tables to a checkpoint and return their page references, or b"" if nothing has an owner."""
        if not len(self.queues) and not len(self.users):
            return b""
        return msgpack.encode((self.queues.add_to_checkpoint(capture), self.users.add_to_checkpoint(capture)))

    def load(self, pages: bytes, reader: PageReader) -> None:
        """Fill these empty tables from checkpoint pages."""
        if pages:
            queues, users = _pages_decoder.decode(pages)
            self.queues.load(queues, reader, _queues_decoder.decode)
            self.users.load(users, reader, _users_decoder.decode)
