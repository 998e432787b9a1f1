"""Metrics about changes of the configuration file while the member runs."""

from collections.abc import Sequence
from typing import Final, Protocol

from sybline.telemetry.exposition import Family, write_family


class SettingsSource(Protocol):
    """The effective settings."""

    @property
    def reloads(self) -> int:
        """How often a changed file was applied."""

    @property
    def refusals(self) -> int:
        """How often a changed file was rejected."""

    @property
    def pending(self) -> Sequence[str]:
        """Keys whose new value needs a restart."""


_RELOADS: Final = Family("sybline_settings_reloads_total", "counter", "Successful reloads of the configuration file.")
_REFUSED: Final = Family(
    "sybline_settings_reloads_refused_total",
    "counter",
    "Failed reloads of the configuration file. The previous settings stay in effect.",
)
_PENDING: Final = Family("sybline_settings_pending", "gauge", "Changed settings that need a restart to take effect.")


def write_settings(source: SettingsSource) -> str:
    """Return the reload metrics in the text format."""
    return "".join(
        (
            write_family(_RELOADS, [("", source.reloads)]),
            write_family(_REFUSED, [("", source.refusals)]),
            write_family(_PENDING, [("", len(source.pending))]),
        )
    )
