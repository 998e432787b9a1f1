"""What the result backends of all job frameworks share: batches, waits and failover (ADR-0081)."""

import logging
import math
from collections.abc import Callable, Iterable, Iterator
from itertools import batched, islice
from time import monotonic
from typing import Final

from sybline import limits
from sybline.client.amqp_workers.tunnel import CALL_S, CallRejectedError, Tunnel
from sybline.jobs.results import WAIT_S, explain_withheld
from sybline.v1 import results_pb2 as pb

_REQUEST_BYTES: Final = limits.MIB
# Each key of a poll costs the member time. So while a group's jobs keep ending, a poll collects them this long per key.
_LINGER_S: Final = 0.0005
_CALLBACK_S: Final = 1.0
log = logging.getLogger(__name__)


class ResultStore:
    """The results of a virtual host. Each method raises the errors of `Tunnel.call`."""

    def __init__(self, tunnel: Tunnel, ttl_ms: int) -> None:
        """`ttl_ms` applies to each result that has none of its own."""
        self._tunnel, self.ttl_ms = tunnel, ttl_ms

    def store(self, *results: pb.NewResult, timeout_s: float = CALL_S) -> pb.StoreResultsResponse:
        """Store results in order, and return once a majority has synced them. Small ones share one commit."""
        total = pb.StoreResultsResponse()
        for request in self._split(results):
            total.MergeFrom(self._tunnel.call("StoreResults", request, pb.StoreResultsResponse, timeout_s=timeout_s))
        return total

    def _split(self, results: Iterable[pb.NewResult]) -> Iterator[pb.StoreResultsRequest]:
        request, size = pb.StoreResultsRequest(), 0
        for each in results:
            is_full = size + each.ByteSize() > _REQUEST_BYTES or len(request.results) == limits.RESULTS_PER_CALL_MAX
            if is_full and request.results:
                yield request
                request, size = pb.StoreResultsRequest(), 0
            request.results.append(each)
            request.results[-1].ttl_ms = each.ttl_ms or self.ttl_ms
            size += each.ByteSize()
        if request.results:
            yield request

    def get(
        self, keys: Iterable[str], *, queue: str = "", timeout_s: float = CALL_S, needed: str = ""
    ) -> dict[str, pb.Result]:
        """Return the results that exist now, by key. With `queue`, only those of that queue.

        A withheld result counts as missing, unless its key is `needed`, which raises CallRejectedError.
        """
        found: dict[str, pb.Result] = {}
        for batch in batched(keys, limits.RESULTS_PER_CALL_MAX, strict=False):
            remaining = list(batch)
            while remaining:
                request = pb.GetResultsRequest(keys=remaining, queue=queue)
                response = self._tunnel.call("GetResults", request, pb.GetResultsResponse, timeout_s=timeout_s)
                found |= {each.key: each for each in response.results}
                remaining = list(response.remaining)
                if needed in response.withheld:
                    raise CallRejectedError(explain_withheld(needed), "FORBIDDEN")
                if response.withheld:
                    log.warning("%s", explain_withheld(response.withheld[0]))
        return found

    def wait(
        self,
        keys: Iterable[str],
        timeout_s: float | None = None,
        *,
        queue: str = "",
        progress: bool = False,
        on_poll: Callable[[], object] | None = None,
    ) -> Iterator[pb.Result]:
        """Yield each job's result once it has ended, also after an outage. With `progress`, yield its updates too.

        `on_poll` is called after each long poll, which then takes at most a second.

        Raises:
            TimeoutError: some have not ended in time.
        """
        ends_s = monotonic() + (math.inf if timeout_s is None else timeout_s)
        later, logged, after, response = iter(dict.fromkeys(keys)), "", 0, pb.GetResultsResponse()
        seen: dict[str, int] = {}  # The revisions of the keys that are being awaited.
        while True:
            added = dict.fromkeys(islice(later, limits.RESULTS_PER_CALL_MAX - len(seen)), 0)
            seen, after = seen | added, 0 if added else after
            if not seen:
                return
            request = pb.GetResultsRequest(keys=seen, queue=queue, progress_after=after if progress else None)
            request.wait_for_all = bool(response.results) and not response.remaining
            response, problem = self._poll(request, ends_s - monotonic(), _CALLBACK_S if on_poll else WAIT_S)
            if on_poll is not None:
                on_poll()
            if problem not in ("", logged):
                log.warning("Still waiting for a result: %s", logged := problem)
            for each in response.results:
                after = after if response.remaining else max(after, each.revision)
                if each.status != "running":
                    del seen[each.key]
                    yield each
                elif each.revision > seen[each.key]:
                    seen[each.key] = each.revision
                    yield each
            if monotonic() >= ends_s and all(each.status == "running" for each in response.results):
                raise TimeoutError("; ".join(filter(None, (f"job {next(iter(seen))} has not ended in time", problem))))

    def _poll(self, request: pb.GetResultsRequest, left_s: float, most_s: float) -> tuple[pb.GetResultsResponse, str]:
        """Make one long poll. Return its response, and why results may be missing from it."""
        wait_s = max(0.0, min(left_s, _LINGER_S * len(request.keys) if request.wait_for_all else most_s))
        request.wait_ms = max(1, math.ceil(wait_s * 1000))
        try:
            response = self._tunnel.call(
                "GetResults", request, pb.GetResultsResponse, timeout_s=min(left_s, CALL_S), wait_s=wait_s
            )
        except ConnectionError as error:
            return pb.GetResultsResponse(), str(error)
        return response, explain_withheld(response.withheld[0]) if response.withheld else ""

    def forget(self, keys: Iterable[str], *, timeout_s: float = CALL_S) -> None:
        """Delete the results and counters with these keys."""
        for batch in batched(keys, limits.RESULTS_PER_CALL_MAX, strict=False):
            request = pb.ForgetResultsRequest(keys=batch)
            self._tunnel.call("ForgetResults", request, pb.ForgetResultsResponse, timeout_s=timeout_s)
