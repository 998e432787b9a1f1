"""Paginates a list that is sorted by name. The page token is the last name of the previous page."""

from bisect import bisect_right
from collections.abc import Sequence
from typing import Final

from sybline.service.validation import invalid

_PAGE_SIZE: Final = 100
_PAGE_SIZE_MAX: Final = 1_000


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
