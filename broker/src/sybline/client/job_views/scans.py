"""Runs a scan of a queue or of its job history call by call, for the clients and the command line."""

from collections import Counter
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from typing import Any, Final, TypeAlias

from sybline.client.listing import Calling
from sybline.v1 import queues_pb2 as pb

Take: TypeAlias = Callable[[Any], bool | None]  # Gets each response of a scan, and can end it by returning true.
Guard: TypeAlias = Callable[[Coroutine[Any, Any, bool]], Awaitable[bool]]  # Runs one call with its bookkeeping.
PAGE_SIZE: Final = 500
# By method: the field of the request that limits a call, and that of the response which counts against the limit.
_LIMITS: Final = {
    "FindMessages": ("page_size", "messages"),
    "CountMessages": ("", "matched"),
    "FindJobRuns": ("page_size", "runs"),
    "PurgeMatching": ("count", "purged"),
    "CancelMatching": ("count", "cancelled"),
    "RedriveMatching": ("count", "moved"),
    "RunMatching": ("count", "released"),
}
# Members do not deduplicate these, so a repetition could change more messages than their count.
UNREPEATABLE: Final = ("Queues.PurgeMatching", "Queues.RunMatching", "Queues.CancelMatching")
_SUMS: Final = ("matched", "purged", "moved", "released", "kept", "kept_encoded", "cancelled", "running", "stopped")


class Scan:
    """The calls of one scan. It is over when it is complete, or has found or changed `limit` messages."""

    def __init__(self, request: Any, limit: int | None = None) -> None:
        self.request, self.limit = request, limit
        self.method = type(request).__name__.removesuffix("Request")
        self.total: Any = getattr(pb, f"{self.method}Response")()  # Its progress, and the responses passed to `add`.
        self.done = 0

    @property
    def is_over(self) -> bool:
        return self.total.progress.complete or (self.limit is not None and self.done >= self.limit)

    async def step(self, call: Calling) -> Any:
        """Make the next call, and return its response."""
        request, (bound, counter) = self.request, _LIMITS[self.method]
        if self.limit is not None:
            setattr(request, bound, min(self.limit - self.done, getattr(request, bound) or self.limit))
        response = await call(f"Queues.{self.method}", request)
        done = getattr(response, counter)
        self.done += done if isinstance(done, int) else len(done)
        response.progress.scanned += self.total.progress.scanned
        self.total.progress.CopyFrom(response.progress)
        request.cursor = response.progress.cursor
        return response

    def add(self, response: Any) -> None:
        """Add a response to `total`."""
        for name in _SUMS:
            if isinstance(value := getattr(response, name, None), int) and value:
                setattr(response, name, value + getattr(self.total, name))
        for gap in getattr(self.total, "gaps", ()):  # Each response repeats them.
            if gap in response.gaps:
                response.gaps.remove(gap)
        self.total.MergeFrom(response)

    async def collect(self, call: Calling, take: Take | None = None, guard: Guard = lambda step: step) -> Any:
        """Make the remaining calls, and return `total`. The responses are added to it, unless `take` gets them."""

        async def step() -> bool:
            return bool((take or self.add)(await self.step(call)))

        while not (self.is_over or await guard(step())):
            pass
        return self.total


class Counts:
    """The sum of the responses to a count. With `values_max`, it keeps only the most frequent values of a field."""

    def __init__(self, by: Sequence[str], values_max: int | None = None) -> None:
        self._values_max = values_max
        self.matched = 0
        self.values = {name: Counter[str]() for name in by}
        self.cut = Counter[str]()
        self.examples: dict[str, str] = {}  # By the type of an error.
        self.first_cursor = ""

    def add(self, response: pb.CountMessagesResponse) -> None:
        """Add the next response."""
        self.matched += response.matched
        self.first_cursor = response.progress.first_cursor
        for tally in response.tallies:
            self.values[tally.by].update({each.value: each.messages for each in tally.values})
            if self._values_max is not None:
                self.values[tally.by] = Counter(dict(self.values[tally.by].most_common(self._values_max)))
            self.cut[tally.by] += tally.cut
            self.examples = {each.value: each.example for each in tally.values if each.example} | self.examples
