"""Watches of keys.

Each long poll begins where the last response ended, at any node. The node checks that position, and responds with
``compacted`` if changes may be missing.

A watch may begin with a *snapshot*, a list of the existing keys. Each page of that list is read at its own revision.
Suppose that page 1 is read at revision 10 and page 2 at revision 12: a key of page 1 may have changed at revision 11.
The snapshot therefore continues with the changes that the earlier pages lack, up to the revision of the last page. Only
then do its entries add up to a state that has existed.

The *markers* are the events :class:`SnapshotEnd` and :class:`Resync`. A watch yields them only if its caller asks for
them.

``KeyWatcher._follow`` runs the three phases: ``_pages`` lists the keys, ``_catch_up`` completes the snapshot, and
``_changes`` polls for the rest. These generators yield a ``Batch`` of events, a marker, or ``PENDING``, which only
hands control back to the caller between two requests.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Generator, Iterator
from concurrent.futures import Future
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import zip_longest
from typing import TYPE_CHECKING, Any, TypeVar, Union

from .._forms.fields import decoded
from .._http import Transport, escape
from .._http.bound import CLUSTER_ID, cluster_header
from .._http.pages import next_of
from .._http.polling import PENDING, Pending
from .._http.threads import in_own_thread
from .._http.watching import AsyncWatch, Batch, Batches, Poller
from ..errors import TenureError

if TYPE_CHECKING:
    from typing_extensions import Self

T = TypeVar("T")


@dataclass(frozen=True)
class Change:
    """A change of a key."""

    key: str
    revision: int
    #: The new value, or ``None`` if the key was removed.
    value: bytes | None
    #: True if the next event is another change of the same revision, so that a transaction is still incomplete. It is
    #: also true for every entry of a snapshot, which only :class:`SnapshotEnd` completes.
    more: bool = field(default=False, compare=False, repr=False)


@dataclass(frozen=True)
class SnapshotEnd:
    """Marks the end of a snapshot: the events so far add up to the keys as they were at ``revision``."""

    #: The revision from which a later watch can resume, with ``after``.
    revision: int


@dataclass(frozen=True)
class Resync:
    """Marks a gap: changes may have been missed, so discard what you know about the keys.

    The node has discarded these changes, or the cluster was restored or rebuilt. With ``snapshot``, a new snapshot
    follows. Otherwise, read the keys again.
    """


# Pickles name these classes by the module that exports them.
Change.__module__ = SnapshotEnd.__module__ = Resync.__module__ = "tenure.kv"

WatchEvent = Union[Change, SnapshotEnd, Resync]


class KeyWatcher:
    """The state of one watch."""

    def __init__(self, http: Transport, prefix: str, snapshot: bool, markers: bool, timeout: float | None) -> None:
        # A transport may follow `tenure dev` to a newly started cluster. With markers, the watch reports that as a gap,
        # like any other rebuilt cluster. Without them it cannot, so it stays with its first cluster.
        self._poller = Poller(http if markers else http.pinned(), timeout)
        self._path = f"/v1/kv?prefix={escape(prefix)}"
        self._has_snapshot = snapshot
        self._has_markers = markers
        #: All changes up to this revision have been yielded.
        self._revision = 0
        #: The header that names the cluster of that revision.
        self._cluster: dict[str, str] = {}
        #: The last key of each page of the latest snapshot, except for the final page, and the revisions of all pages.
        self._last_keys: list[str] = []
        self._page_revisions: list[int] = []

    def open(self, after: int | None) -> Batches[WatchEvent]:
        """Fix the point at which the watch begins, and return a generator of its events."""
        first_page = None
        if after is None:
            first_page = self._start_over()
        else:
            self._revision = after
        return self._poller.until_closed(self._follow(first_page))

    def _start_over(self) -> Any:
        """Move to the newest revision. Returns the first page of the snapshot, if the watch has one."""
        reply = self._poller.http.send("GET", f"{self._path}&watch&wait=0ms")
        self._revision, self._last_keys, self._page_revisions = reply.json()["next"], [], []
        self._cluster = cluster_header(reply.headers.get(CLUSTER_ID))
        return self._page("") if self._has_snapshot else None

    def _page(self, after: str) -> Any:
        """Return the page at this position. Raises ``compacted`` if it is from another cluster than the first page."""
        reply = self._poller.http.send("GET", f"{self._path}&after={escape(after)}")
        cluster = cluster_header(reply.headers.get(CLUSTER_ID))
        if after and cluster != self._cluster:
            raise TenureError("the cluster was restored or rebuilt during the snapshot", code="compacted")
        self._cluster = cluster
        return reply.json()

    def _follow(self, first_page: Any) -> Batches[WatchEvent]:
        while True:
            try:
                if first_page is not None:
                    yield from self._pages(first_page)
                    yield from self._catch_up()
                yield from self._changes()
                return
            except TenureError as error:
                if error.code != "compacted":
                    raise
                if not self._has_markers:
                    hint = "start a new watch with `snapshot=True`, or pass `markers=True` to continue after a gap"
                    raise TenureError(error.message, code=error.code, hint=hint) from None
            # The new position comes first, so that a caller who reads the keys after the marker misses nothing.
            first_page = yield from self._poller.retry(self._start_over)
            yield Resync()

    def _pages(self, page: Any) -> Batches[WatchEvent]:
        self._revision = page["revision"]
        while True:
            self._page_revisions.append(page["revision"])
            yield from _batch([_change(entry, more=True) for entry in page["keys"]])
            if (after := next_of(page)) is None:
                break
            self._last_keys.append(page["keys"][-1]["key"])
            page = yield from self._poller.retry(partial(self._page, after))

    def _catch_up(self) -> Batches[WatchEvent]:
        """Yield the changes that the pages lack, the marker, and any later changes from the same response."""
        end = self._page_revisions[-1]
        later: list[Change] = []
        while (begin := self._revision) < end:
            changes = self._not_in_pages((yield from self._poll(may_wait=False)))
            yield from _batch([replace(change, more=True) for change in changes if change.revision <= end])
            later = [change for change in changes if change.revision > end]
            # A node that has no further changes may leave the position where it is.
            if self._revision == begin:
                break
            yield PENDING
        if self._has_markers:
            yield SnapshotEnd(end)
        yield from _batch(later)

    def _changes(self) -> Batches[WatchEvent]:
        while True:
            changes = yield from self._poll(may_wait=True)
            yield from _batch(self._not_in_pages(changes))
            if not changes and self._poller.is_expired():
                return
            yield PENDING

    def _poll(self, *, may_wait: bool) -> Generator[Pending, None, list[Any]]:
        """Return the next changes. A response never ends inside a revision."""
        path = f"{self._path}&watch&from={self._revision}"
        reply = yield from self._poller.poll(path, self._cluster, may_wait=may_wait)
        page = reply.json()
        self._revision = page["next"]
        if CLUSTER_ID in reply.headers:
            self._cluster = {CLUSTER_ID: reply.headers[CLUSTER_ID]}
        return list(page["changes"])

    def _not_in_pages(self, changes: list[Any]) -> list[Change]:
        """Return the changes of one response that the pages do not contain."""
        kept = [change for change in changes if not self._is_in_pages(change)]
        # A change has `more` if the next one has the same revision.
        following = [change["revision"] for change in kept[1:]]
        return [_change(change, more=change["revision"] == after) for change, after in zip_longest(kept, following)]

    def _is_in_pages(self, change: Any) -> bool:
        """Return true if the snapshot page with this key was read after the change."""
        revisions = self._page_revisions
        return bool(revisions) and change["revision"] <= revisions[bisect_left(self._last_keys, change["key"])]


class AsyncKeyWatch(AsyncWatch[T]):
    """A watch of keys for ``async for``. Awaiting it waits until the watch has begun, and returns the watch."""

    def __init__(self, opening: Future[Batches[T]]) -> None:
        super().__init__(_once_open(opening))
        self._opening = opening

    def __await__(self) -> Generator[Any, None, Self]:
        yield from in_own_thread(self._opening.result).__await__()
        return self


def _once_open(opening: Future[Batches[T]]) -> Iterator[Any]:
    yield from opening.result()


def _batch(changes: list[Change]) -> Batches[WatchEvent]:
    # An empty batch would restart the timeout.
    if changes:
        yield Batch(changes)


def _change(entry: Any, *, more: bool) -> Change:
    return Change(entry["key"], entry["revision"], None if entry.get("deleted") else decoded(entry, "value"), more)
