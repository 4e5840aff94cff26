"""Lists that a node returns page by page: the ``next`` of one page is the ``after`` of the following request."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import Any

from ..errors import TenureError


def pages(read: Callable[[Any], Any]) -> Iterator[Any]:
    """Yield all pages of a list. ``read`` gets the value for ``after``, which is ``None`` for the first page."""
    yield (page := read(None))
    while (after := next_of(page)) is not None:
        yield (page := read(after))


def next_of(page: Mapping[str, Any]) -> Any:
    """Return the value of ``after`` for the next page, or ``None`` if this is the last one."""
    # A node of 0.11.0 marks a partial page of keys or holders only with `more`.
    if page.get("more") and "next" not in page:
        message = "cannot read the rest of the list, because the node is too old"
        raise TenureError(message, code="usage", hint="upgrade the nodes before their clients")
    return page.get("next")
