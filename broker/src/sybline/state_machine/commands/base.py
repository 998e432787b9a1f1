"""The base of all commands, and the values that several of them carry."""

from typing import ClassVar

from sybline.state_machine.versions import Stored
from sybline.state_machine.vhosts.names import QueueKey, account_of, principal_of, queue_key, split_principal


class Caller(Stored, frozen=True):
    """The user, virtual host and session that sent a command. They are checked again when it is applied (A-3)."""

    principal: str  # See `names.principal_of`. A further field would change the encoding of every command.
    consumer: bytes  # 16 bytes: the session's consumer identity, never sent to clients

    @property
    def user(self) -> str:
        return split_principal(self.principal)[0]

    @property
    def account(self) -> str:
        """Return the user name for listings and ownership.

        For a JWT login, it omits the per-session suffix of `user`, so all sessions of one subject share it.
        """
        return account_of(self.user)

    @property
    def vhost(self) -> int:
        return split_principal(self.principal)[1]

    def in_vhost(self, vhost: int) -> "Caller":
        """Return the same user and session in another virtual host."""
        return Caller(principal_of(self.user, vhost), self.consumer)

    def queue_key(self, queue: str) -> QueueKey:
        """Return the queue's name qualified by the caller's virtual host."""
        return queue_key(self.vhost, queue)


class PasswordHash(Stored, frozen=True):
    """A derived key with everything needed to check a password against it."""

    scheme: str  # "scrypt", or one that `is_imported`
    salt: bytes
    cost_n: int
    cost_r: int
    cost_p: int
    digest: bytes
    pepper_check: bytes = b""  # Identifies the pepper that was used, if any.
    fields_since: ClassVar = {"pepper_check": 1}

    @property
    def is_imported(self) -> bool:
        """Return whether the hash was imported from another broker.

        Such a hash has neither scrypt cost parameters nor a pepper (U-6).
        """
        return self.scheme != "scrypt"


class ClientIdentity(Stored, frozen=True):
    """The identity in a JWT or a client certificate."""

    issuer: str  # A URL, or one of the names in `sybline.conventions.identities`.
    subject: str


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
