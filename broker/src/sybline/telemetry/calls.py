"""gRPC and HTTP metrics. They keep the original Sybline's names, so that its dashboards work (wire contract §11).

Counting a call costs about a microsecond, because it only increments numbers on the event loop, without locks. Names
and labels are formatted at scrape time. Rejected calls are counted like all others.
"""

from collections.abc import Iterable, Iterator
from typing import Final

from sybline.telemetry.exposition import DurationHistogram, Family, label_text, render_family, render_histograms

_CALL_BOUNDS_S: Final = (
    *(0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05),
    *(0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0),
)
_REQUEST_BOUNDS_S: Final = (*(0.001, 0.0025, 0.005, 0.01, 0.025, 0.05), *(0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0))
_HTTP_METHODS: Final = frozenset({"GET", "HEAD", "POST", "PUT", "DELETE", "PATCH", "OPTIONS"})
_OTHER: Final = "other"  # stands for unknown methods, so that clients cannot create series
_SERVICE: Final = "sybline"

_STARTED: Final = Family("grpc_server_started_total", "counter", "gRPC calls started.")
_HANDLED: Final = Family("grpc_server_handled_total", "counter", "gRPC calls completed, by status code.")
_RECEIVED: Final = Family("grpc_server_msg_received_total", "counter", "Requests received by unary gRPC methods.")
_SENT: Final = Family("grpc_server_msg_sent_total", "counter", "Responses sent by unary gRPC methods.")
_HANDLING: Final = Family("grpc_server_handling_seconds", "histogram", "Duration of gRPC calls.")
_PANICS: Final = Family(
    "grpc_req_panics_recovered_total", "counter", "gRPC calls that failed with INTERNAL because of a bug."
)
_REQUESTS: Final = Family("http_requests_total", "counter", "HTTP requests completed.")
_REQUEST_TIME: Final = Family("http_request_duration_seconds", "histogram", "Duration of HTTP requests.")
_IN_PROGRESS: Final = Family("http_requests_in_progress_total", "gauge", "HTTP requests in progress.")


class _Method:
    """Counts of one gRPC method."""

    __slots__ = ("durations", "handled", "labels", "started")

    def __init__(self, labels: str) -> None:
        self.labels = labels
        self.started = 0
        self.handled: dict[str, int] = {}  # by name of the status code
        self.durations = DurationHistogram(_CALL_BOUNDS_S)


class GrpcCalls:
    """gRPC call metrics by "/service/method". Request and response messages are counted only for unary methods."""

    def __init__(self, methods: Iterable[tuple[str, str, bool]]) -> None:
        """`methods`: service, name, and whether the method streams in both directions."""
        self._methods = {
            f"/{service}/{method}": _Method(
                label_text(grpc_type="bidi_stream" if streams else "unary", grpc_service=service, grpc_method=method)
            )
            for service, method, streams in methods
        }
        self._panics = 0

    def started(self, path: str) -> None:
        """Count a call that begins."""
        self._methods[path].started += 1

    def handled(self, path: str, code: str, seconds: float) -> None:
        """Count the end of a call; `code` is the name of a status code, as in INVALID_ARGUMENT."""
        found = self._methods[path]
        found.handled[code] = found.handled.get(code, 0) + 1
        found.durations.observe(seconds)

    def count_internal_error(self) -> None:
        """Count a call that raised an unexpected exception. `handled` also counts it, with the code INTERNAL."""
        self._panics += 1

    def render(self) -> str:
        """Return these metrics in the text format."""
        methods = self._methods.values()
        started = [(each.labels, each.started) for each in methods]
        unary = [each for each in methods if 'grpc_type="unary"' in each.labels]
        return "".join(
            (
                render_family(_STARTED, started),
                render_family(_HANDLED, self._handled_samples()),
                render_family(_RECEIVED, ((m.labels, m.started) for m in unary)),
                render_family(_SENT, ((m.labels, m.handled.get("OK", 0)) for m in unary)),
                render_histograms(_HANDLING, ((each.labels, each.durations) for each in methods)),
                render_family(_PANICS, [("", self._panics)]),
            )
        )

    def _handled_samples(self) -> Iterator[tuple[str, int]]:
        for method in self._methods.values():
            for code, count in method.handled.items():
                yield f"{method.labels},{label_text(grpc_code=_legacy_code_name(code))}", count


def _legacy_code_name(code: str) -> str:
    """Return a status code as the original Sybline spells it, such as InvalidArgument."""
    match code:
        case "OK":
            return code
        case "CANCELLED":
            return "Canceled"
    return code.title().replace("_", "")


class HttpRequests:
    """Counts and durations of HTTP requests."""

    def __init__(self) -> None:
        self._ended: dict[tuple[int, str, str], DurationHistogram] = {}  # by status, method, path
        self._in_progress: dict[str, int] = {}

    def started(self, method: str) -> None:
        """Count a request that begins."""
        known = _method_label(method)
        self._in_progress[known] = self._in_progress.get(known, 0) + 1

    def ended(self, method: str, path: str, status: int, seconds: float) -> None:
        """Count the end of a request. `path` is the pattern of its route, never the path that the client sent."""
        known = _method_label(method)
        self._in_progress[known] -= 1
        key = (status, known, path)
        if key not in self._ended:
            self._ended[key] = DurationHistogram(_REQUEST_BOUNDS_S)
        self._ended[key].observe(seconds)

    def render(self) -> str:
        """Return these metrics in the text format."""
        rows = [
            (label_text(service=_SERVICE, status_code=status, method=method, path=path), durations)
            for (status, method, path), durations in self._ended.items()
        ]
        in_progress = [
            (label_text(service=_SERVICE, method=method), count) for method, count in self._in_progress.items()
        ]
        return "".join(
            (
                render_family(_REQUESTS, ((labels, each.count) for labels, each in rows)),
                render_histograms(_REQUEST_TIME, rows),
                render_family(_IN_PROGRESS, in_progress),
            )
        )


def _method_label(method: str) -> str:
    return method if method in _HTTP_METHODS else _OTHER
