"""Fetches all pages of a paginated list RPC."""

from collections.abc import Awaitable, Callable
from typing import Any, Final, TypeAlias

from google.protobuf.message import Message

# Calls a method of the API, named `Service.Method`, with a request. Methods of Admin have no service before the name.
Calling: TypeAlias = Callable[[str, Any], Awaitable[Any]]
_PAGE: Final = 1_000  # The members' limit.


async def list_all[M: Message](call: Calling, method: str, request: Any, found: M) -> M:
    """Call a paginated list RPC until its last page, merge the pages into `found`, and return it."""
    request.page_size = _PAGE
    while True:
        page = await call(method, request)
        found.MergeFrom(page)
        request.page_token = page.next_page_token
        if not page.next_page_token:
            found.ClearField("next_page_token")
            return found
