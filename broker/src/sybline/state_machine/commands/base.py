"""The base of all commands, and the values that several of them carry."""

from sybline.state_machine.versions import Stored


class Caller(Stored, frozen=True):
    """The user and the session that a command comes from. Apply checks both again (A-3)."""

    user: str
    consumer: bytes  # 16 bytes: the session's consumer identity, never sent to clients


class PasswordHash(Stored, frozen=True):
    """A derived key with everything needed to check a password against it."""

    scheme: str  # "scrypt", or one that `is_imported`
    salt: bytes
    cost_n: int
    cost_r: int
    cost_p: int
    digest: bytes
    pepper_check: bytes = b""  # Identifies the pepper that was used, if any.

    @property
    def is_imported(self) -> bool:
        """Return whether another broker made it. Such a hash has neither costs nor a pepper (U-6)."""
        return self.scheme != "scrypt"


class Owner(Stored, frozen=True):
    """The controller that manages a queue or a user."""

    name: str
    data: str  # For the controller's own use.


class PositionRange(Stored, frozen=True):
    """`count` consecutive message positions of one log entry, from `position` on.

    position = log index << 20 | number within the entry.
    """

    position: int
    count: int


class Command(Stored, frozen=True):
    """Base of all commands."""
