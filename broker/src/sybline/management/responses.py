"""Builds JSON responses, applying RabbitMQ's query parameters: `columns`, and for lists `sort`, `page` and `name`.

A list is made from keys, such as the names of queues. Its items are built and sent in batches, so that a long list
neither blocks the event loop nor stays in memory.
"""

import re
from collections.abc import AsyncIterator, Callable, Iterable, Mapping, Sequence
from operator import itemgetter
from typing import Any, Final

from msgspec import json
from starlette.responses import Response, StreamingResponse

from sybline.management.context import Json, ManagementRequest
from sybline.management.errors import ManagementError
from sybline.service.errors import TrustedText
from sybline.state_machine.patterns.matcher import compile_pattern

_JSON: Final = "application/json"
_HEADERS: Final = {"cache-control": "no-cache"}
_PAGE_SIZE_DEFAULT: Final = 100
_PAGE_SIZE_MAX: Final = 500
_FILTER_CHARACTERS_MAX: Final = 1_000
_FILTER_WEIGHT_MAX: Final = 1_280  # See `NamePattern.weight`.
_FILTER_BATCH_ITEMS: Final = 4  # The most costly expressions take milliseconds for a long name.
_NUMBER: Final = re.compile(r"-?[0-9]{1,9}")


def respond(request: ManagementRequest, shown: Json, status: int = 200) -> Response:
    """Return a JSON response with one object, limited to the fields that `columns` requests."""
    return Response(json.encode(_select_columns(shown, _read_columns(request))), status, _HEADERS, _JSON)


def respond_to_change(*, is_created: bool = False) -> Response:
    """Return the response to a PUT or a DELETE."""
    return Response(status_code=201 if is_created else 204)


async def respond_with_items(request: ManagementRequest, items: Sequence[Json]) -> Response:
    """Return the response with a short list that is already built."""
    return await respond_with_list(request, items, dict)


def respond_with_sections(request: ManagementRequest, head: Json, lists: Mapping[str, Iterable[Json]]) -> Response:
    """Stream a JSON object with the fields of `head`, and one lazily encoded array per entry of `lists`."""

    async def encode() -> AsyncIterator[bytes]:
        yield json.encode(head)[:-1]
        for name, items in lists.items():
            async for chunk in _encode_list_in_chunks(request, items, dict, b',"%b":[' % name.encode(), b"]"):
                yield chunk
        yield b"}"

    return StreamingResponse(encode(), 200, _HEADERS, _JSON)


async def respond_with_list[K](
    request: ManagementRequest,
    keys: Sequence[K],
    show: Callable[[K], Json | None],
    name_of: Callable[[K], str] | None = None,
) -> Response:
    """Stream a JSON list with the item `show(key)` for each key. `show` returns None for a deleted item.

    Pagination requires `name_of`. As in RabbitMQ, the name filter applies only to paginated requests.
    """
    total = len(keys)
    paging = None if name_of is None else _read_paging(request)
    if name_of is not None and paging is not None and request.query.get("name"):
        matches = _build_filter(request.query["name"], is_regex=request.query.get("use_regex") == "true")
        keys = await request.filter_in_batches(keys, lambda key: matches(name_of(key)), _FILTER_BATCH_ITEMS)
    keys = await _sort(request, keys, show)
    opening, closing = b"[", b"]"
    if paging is not None:
        page, size = paging
        counts = {"filtered_count": len(keys), "total_count": total, "page_count": -(-len(keys) // size)}
        if page > max(1, counts["page_count"]):
            raise ManagementError(400, "page {} is beyond the last one", page, name="page_out_of_range")
        keys = keys[(page - 1) * size : page * size]
        counts |= {"item_count": len(keys), "page": page, "page_size": size}
        opening, closing = json.encode(counts)[:-1] + b',"items":[', b"]}"
    return StreamingResponse(_encode_list_in_chunks(request, keys, show, opening, closing), 200, _HEADERS, _JSON)


async def _encode_list_in_chunks[K](
    request: ManagementRequest, keys: Iterable[K], show: Callable[[K], Json | None], opening: bytes, closing: bytes
) -> AsyncIterator[bytes]:
    columns, separator = _read_columns(request), b""
    yield opening
    async for batch in request.context.batches(keys):
        if items := [_select_columns(item, columns) for item in map(show, batch) if item is not None]:
            yield separator + json.encode(items)[1:-1]
            separator = b","
    yield closing


# --- columns ---
def _read_columns(request: ManagementRequest) -> set[str]:
    """Return the fields that `columns` requests. A subfield, such as `arguments.x-expires`, selects its whole field."""
    return {path.partition(".")[0] for path in request.query.get("columns", "").split(",") if path}


def _select_columns(shown: Json, columns: set[str]) -> Json:
    return {name: value for name, value in shown.items() if name in columns} if columns else shown


# --- order ---
async def _sort[K](request: ManagementRequest, keys: Sequence[K], show: Callable[[K], Json | None]) -> Sequence[K]:
    if column := request.query.get("sort"):
        path = column.split(".", 3)
        ranked: list[tuple[tuple[int, Any], K]] = []
        async for batch in request.context.batches(keys):
            ranked += ((_sort_key(show(key), path), key) for key in batch)
        keys = [key for _, key in sorted(ranked, key=itemgetter(0))]
    return keys[::-1] if request.query.get("sort_reverse") == "true" else keys


def _sort_key(value: Any, path: Sequence[str]) -> tuple[int, Any]:
    """Return an item's sort key for a column. Numbers precede texts, and anything else counts as 0."""
    for name in path:
        value = value.get(name) if isinstance(value, dict) else None
    return (1, value) if isinstance(value, str) else (0, value if isinstance(value, int | float) else 0)


# --- pages ---
def _read_paging(request: ManagementRequest) -> tuple[int, int] | None:
    """Return the number and the size of the requested page, or None for the whole list."""
    if "page" not in request.query:
        return None
    page, size = request.query["page"], request.query.get("page_size", str(_PAGE_SIZE_DEFAULT))
    if not (_NUMBER.fullmatch(page) and _NUMBER.fullmatch(size)):
        raise ManagementError(400, "page and page_size must be numbers, not {} and {}", page, size)
    if int(page) < 1 or not 1 <= int(size) <= _PAGE_SIZE_MAX:
        text = "page must be at least 1, and page_size must be from 1 to {}"
        raise ManagementError(400, text, _PAGE_SIZE_MAX, name="invalid_pagination_parameters")
    return int(page), int(size)


def _build_filter(text: str, *, is_regex: bool) -> Callable[[str], bool]:
    """Return a case-insensitive predicate that matches names by substring or regular expression."""
    if len(text) > _FILTER_CHARACTERS_MAX:
        raise ManagementError(400, "the name filter exceeds the limit of {} characters", _FILTER_CHARACTERS_MAX)
    if is_regex:
        try:
            return compile_pattern(f"(?i){text}", _FILTER_WEIGHT_MAX).matches
        except ValueError as error:
            raise ManagementError(
                400, "name {} is not a valid regular expression: {}", text, TrustedText(error)
            ) from error
    folded = text.lower()
    return lambda name: folded in name.lower()
