"""An in-process client of a member's API, with the same validation, permissions and errors as any other."""

from collections.abc import Callable
from contextlib import ExitStack
from typing import Any

from sybline import limits
from sybline.auth.tokens import new_token
from sybline.client.connections.vhosts import vhost_metadata
from sybline.client.retries import Failure
from sybline.errors import SyblineError
from sybline.rest.calls import Dispatch, find_method
from sybline.service.errors import CallError


class InProcessClient:
    """Calls the API of a member in the same process."""

    def __init__(self, dispatch: Dispatch, *, source: str) -> None:
        """`source` is the caller's address in the audit log. Open a session for `self.token` before any call."""
        self.token = new_token()
        self._dispatch = dispatch
        self._source = source

    async def call(self, method: str, request: Any, *, vhost: str = "") -> Any:
        """Call an API method in `vhost`, or in the default virtual host if that is "".

        Raises:
            CallError: it was rejected.
            SyblineError: the same call may succeed later.
        """
        service, _, name = method.rpartition(".")
        found = find_method(service or "Admin", name)
        metadata = (("authorization", f"Bearer {self.token}"), *vhost_metadata(vhost))
        context = _InProcessContext(metadata, request.SerializeToString(), self._source)
        with context.when_done:
            response = await self._dispatch(found.path, context)
        if isinstance(response, CallError):
            failure = Failure(response.code, response.reason, has_retry_delay=response.retry_after_s is not None)
            raise SyblineError(response.text) if failure.is_transient else response
        return found.response.FromString(response)


class _InProcessContext:
    """The part of gRPC's context that the API uses."""

    def __init__(self, metadata: tuple[tuple[str, str], ...], request: bytes, source: str) -> None:
        self._metadata = metadata
        self._request = request
        self.when_done = ExitStack()
        self._source = source

    def invocation_metadata(self) -> tuple[tuple[str, str], ...]:
        return self._metadata

    def time_remaining(self) -> float:
        return limits.CALL_DEADLINE_S_DEFAULT

    def peer(self) -> str:
        return f"{self._source}:0"

    def add_done_callback(self, callback: Callable[[object], None]) -> None:
        self.when_done.callback(callback, self)

    async def read(self) -> bytes:
        return self._request
