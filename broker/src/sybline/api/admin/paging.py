"""Paginates a list that is sorted by name. The page token is the last name of the previous page."""

from bisect import bisect_right
from collections.abc import Iterable, Sequence
from typing import Final

from google.protobuf.message import Message

from sybline import limits
from sybline.service.validation import invalid

_PAGE_SIZE: Final = 100
_PAGE_SIZE_MAX: Final = 1_000
_PAGE_BYTES: Final = limits.MIB  # A page ends with the name whose items exceed this.


def read_page_size(page_size: int) -> int:
    """Return the requested page size, or the default if it is 0.

    Raises:
        CallError: the page would be too large.
    """
    if page_size > _PAGE_SIZE_MAX:
        raise invalid("page_size", "page_size {} exceeds the limit of {}", page_size, _PAGE_SIZE_MAX)
    return page_size or _PAGE_SIZE


def paginate_names(names: Sequence[str], page_size: int, page_token: str) -> tuple[Sequence[str], str]:
    """Return the names of one page, and the next page token or "" on the last page.

    Raises:
        CallError: the page would be too large.
    """
    first = bisect_right(names, page_token)
    end = first + read_page_size(page_size)
    return names[first:end], names[end - 1] if end < len(names) else ""


def fit_page[M: Message](items: Iterable[tuple[str, M]], following: str) -> tuple[list[M], str]:
    """Return the leading items of a page that fit into a response, and the next page token.

    Each item comes with the token that would continue after it. `following` is that of the whole page.
    """
    shown, size, last = list[M](), 0, ""
    for token, item in items:
        if size > _PAGE_BYTES and token != last:
            return shown, last
        shown.append(item)
        size, last = size + item.ByteSize(), token
    return shown, following
