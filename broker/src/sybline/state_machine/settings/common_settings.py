"""The cluster-wide settings, as names and text values.

The state machine stores the values without parsing them, so releases that interpret them differently still have the
same state. Only `Declared.upgrade` compares some of them, as text. ADR-0012 defines which value is effective.
"""

from collections.abc import Collection, Mapping
from typing import TypeAlias

from msgspec import Struct, msgpack

Pairs: TypeAlias = tuple[tuple[str, str], ...]  # name and value


class CommonSettings(Struct, frozen=True):
    """The cluster settings as of one log entry. A change replaces the object."""

    adopted: Mapping[str, str] = {}  # Adopted by a leader from its own configuration.
    chosen: Mapping[str, str] = {}  # Set by an administrator. They override the adopted values.

    def with_leader_settings(self, values: Pairs) -> "CommonSettings":
        """Return the settings updated with `values` from the leader's configuration.

        Administrator overrides are kept.
        """
        return CommonSettings(_sorted({**self.adopted, **dict(values)}), self.chosen)

    def with_overrides(self, values: Pairs, reset: Collection[str]) -> "CommonSettings":
        """Return the settings after an administrator set `values` and removed the overrides named in `reset`."""
        kept = {name: value for name, value in self.chosen.items() if name not in reset}
        return CommonSettings(self.adopted, _sorted({**kept, **dict(values)}))

    def encode(self) -> bytes:
        """Encode the settings for a checkpoint, or return b"" if there are none."""
        return msgpack.encode(self) if self.adopted or self.chosen else b""

    @classmethod
    def decode(cls, data: bytes) -> "CommonSettings":
        """Return the settings that `encode` wrote."""
        return msgpack.decode(data, type=cls) if data else cls()


def _sorted(values: Mapping[str, str]) -> Mapping[str, str]:
    """Sort the values by name, so that equal settings encode to equal bytes."""
    return dict(sorted(values.items()))
