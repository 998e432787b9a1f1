"""Collects the results of `sybline bench` in bounded memory and formats them. It does no I/O."""

import json
import math
from collections import Counter
from dataclasses import dataclass, field
from typing import Any, Final

from sybline.util.text import format_count

END_TO_END: Final = ("fleet", "latency")  # the actions that measure from publish to receive
TIME_BYTES: Final = 8  # size of the timestamp at the start of their messages
_STEP: Final = math.log(1.01)  # buckets are 1 % wide, so a long run takes no more memory than a short one
_SHORTEST_S: Final = 1e-6
_PERCENTILES: Final = (50, 90, 99, 99.9)
_BUSY_CORES: Final = 0.8  # from here on, the benchmark's own event loop is probably the bottleneck
_BAR: Final = 50  # characters
_MIB: Final = 1 << 20


class Latencies:
    """A histogram of latencies with logarithmic buckets."""

    def __init__(self) -> None:
        self._counts: Counter[int] = Counter()
        self.count = 0
        self.longest_s = 0.0

    def add(self, seconds: float) -> None:
        """Record one latency."""
        self._counts[round(math.log(max(seconds, _SHORTEST_S)) / _STEP)] += 1
        self.count += 1
        self.longest_s = max(self.longest_s, seconds)

    def percentile_s(self, percent: float) -> float:
        """Return a percentile, in seconds."""
        rest = math.ceil(self.count * percent / 100)
        for bucket in sorted(self._counts):
            rest -= self._counts[bucket]
            if rest <= 0:
                return min(math.exp(bucket * _STEP), self.longest_s)
        return self.longest_s

    def histogram(self) -> list[str]:
        """Return a text histogram whose buckets double in width (1, 2, 4 ms, …), with bars scaled to the counts."""
        rows: Counter[int] = Counter()
        for bucket, count in self._counts.items():
            rows[math.ceil(math.log2(math.exp(bucket * _STEP) * 1000))] += count
        most = max(rows.values(), default=1)
        lines = []
        for power in range(min(rows, default=0), max(rows, default=-1) + 1):
            bar = "#" * math.ceil(_BAR * rows[power] / most)
            lines.append(f"  up to {_format_ms(2.0**power / 1000):>9}  {rows[power]:>11,}  {bar}".rstrip())
        return lines


@dataclass
class BenchResults:
    """The results of one measurement."""

    action: str
    producers: int
    consumers: int
    messages: int = 0
    bytes: int = 0
    seconds: float = 0.0
    latencies: Latencies = field(default_factory=Latencies)
    client_cores: float | None = None  # the CPU that the benchmark itself used; only a fleet reports it

    def count(self, size: int) -> None:
        """Add one message of `size` bytes to the totals."""
        self.messages += 1
        self.bytes += size

    def as_dict(self) -> dict[str, Any]:
        """Return the results as a dict, for CSV and JSON output."""
        seconds = max(self.seconds, _SHORTEST_S)
        figures: dict[str, Any] = {
            "action": self.action,
            "producers": self.producers,
            "consumers": self.consumers,
            "messages": self.messages,
            "bytes": self.bytes,
            "seconds": round(self.seconds, 3),
            "messages_per_s": round(self.messages / seconds, 1),
            "bytes_per_s": round(self.bytes / seconds, 1),
        }
        if self.latencies.count:
            for percent in _PERCENTILES:
                figures[f"p{percent:g}_ms"] = round(self.latencies.percentile_s(percent) * 1000, 3)
            figures["max_ms"] = round(self.latencies.longest_s * 1000, 3)
        if self.client_cores is not None:
            figures["client_cores"] = round(self.client_cores, 2)
        return figures

    def show(self, output: str) -> str:
        """Format the results as text, CSV or JSON, according to `output`."""
        figures = self.as_dict()
        if output == "json":
            return json.dumps(figures)
        if output == "csv":
            return "\n".join(",".join(map(str, row)) for row in (figures, figures.values()))
        lines = [
            f"{self.action}: {format_count(self.messages, 'message')} in {self.seconds:.1f} s",
            f"rate: {figures['messages_per_s']:,.0f}/s, {figures['bytes_per_s'] / _MIB:,.1f} MiB/s",
        ]
        if self.latencies.count:
            shown = [f"p{percent:g} {_format_ms(self.latencies.percentile_s(percent))}" for percent in _PERCENTILES]
            lines.append(f"latency: {', '.join(shown)}, max {_format_ms(self.latencies.longest_s)}")
            lines += self.latencies.histogram()
        if self.client_cores is not None:
            advice = "; it is the bottleneck, so run several at once" if self.client_cores >= _BUSY_CORES else ""
            lines.append(f"this process used {self.client_cores:.2f} cores{advice}")
        return "\n".join(lines)


def _format_ms(seconds: float) -> str:
    """Format a time in milliseconds with three significant digits."""
    ms = seconds * 1000
    return f"{ms:,.{max(0, 2 - math.floor(math.log10(max(ms, 0.001))))}f} ms"
