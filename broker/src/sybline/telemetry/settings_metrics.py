"""Metrics about changes of the configuration file while the member runs."""

from collections.abc import Sequence
from typing import Final, Protocol

from sybline.telemetry.exposition import Family, render_family


class SettingsSource(Protocol):
    """The configuration reload status that the metrics read."""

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


def render_settings_metrics(source: SettingsSource) -> str:
    """Return the reload metrics in the text format."""
    return "".join(
        (
            render_family(_RELOADS, [("", source.reloads)]),
            render_family(_REFUSED, [("", source.refusals)]),
            render_family(_PENDING, [("", len(source.pending))]),
        )
    )
