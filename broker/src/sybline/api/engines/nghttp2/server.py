"""The engine that serves HTTP/2 on the event loop."""

from sybline.api.engines.interface import Listener
from sybline.api.engines.nghttp2.connection import Connection
from sybline.api.engines.nghttp2.library import read_version
from sybline.api.engines.nghttp2.shared import PortState
from sybline.api.engines.port import PortEngine


class Nghttp2Engine(PortEngine):
    """The `GrpcEngine` that uses libnghttp2."""

    name = "nghttp2"
    _shared: PortState  # It exists after `start`.

    def __init__(self) -> None:
        super().__init__()
        self.version = read_version()

    async def start(self, listener: Listener) -> int:
        self._shared = PortState(listener)
        return self._listen()

    def flush(self) -> None:
        self._shared.flush()

    def _build_connection(self) -> Connection:
        return Connection(self._shared)

    def _is_idle(self) -> bool:
        return super()._is_idle() and not self._shared.calls
