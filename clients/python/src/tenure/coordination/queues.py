"""Queues: each item is taken by one consumer at a time, and stays in the queue until it is done."""

from __future__ import annotations

from datetime import timedelta

from .._base.leases import give_up
from .._forms.fields import decoded
from .._http.idempotency import WriteIdentity
from .._http.threads import Acquisition, Pool, in_own_thread
from ..sessions import Guard, Session
from ._claims import this_process, value_field
from ._primitive import Primitive
from .guards import AsyncGuard, AsyncSession, claiming


class Queue:
    """A replicated queue. An item whose consumer dies returns to its place, so it may be processed twice."""

    def __init__(self, primitive: Primitive) -> None:
        self._primitive = primitive

    def push(self, value: str | bytes, *, priority: int = 0) -> int:
        """Add an item and return its id. Items with a higher priority come first, and otherwise older ones.

        The item is added once, even if the request is repeated at another node. If no node responds in time, the
        error's ``maybe_applied`` is true.
        """
        item = {**value_field(value), "priority": priority}
        reply = self._primitive.http.send("POST", f"{self._primitive.path}/items", item, identity=WriteIdentity())
        return int(reply.json()["revision"])

    def pop(
        self, *, wait: float | timedelta | None = None, ttl: float | timedelta = 6.0, session: Session | None = None
    ) -> QueueItem:
        """Wait for the first item, and take it. For the options, see :meth:`tenure.Client.lock`."""
        return self._primitive.claim(QueueItem, this_process(), wait, ttl, session)

    def waiting_items(self) -> int:
        """Return the number of items that no consumer has taken."""
        return int(self._primitive.first_page()["items"])


class QueueItem(Guard):
    """An item that this process has taken. :meth:`release` returns it to its place in the queue.

    Leaving its ``with`` block calls :meth:`done`, unless the block raises an exception or has released the item.
    """

    _is_reusable = False

    def _complete(self) -> None:
        # The `with` block has ended without an exception. A forked process must not finish its parent's item.
        if not self._is_released and self.session._is_own():
            self.done()

    @property
    def id(self) -> int:
        """The id of the item. It stays the same if the item is taken several times."""
        return int(self._grant["item"])

    @property
    def value(self) -> bytes:
        """The content of the item."""
        return decoded(self._grant, "value")

    @property
    def text(self) -> str:
        """The content, decoded as a UTF-8 string."""
        return self.value.decode()

    def done(self) -> None:
        """Remove the item from the queue. Raises :class:`Lost` if it was lost, so that another consumer gets it."""
        self._settle(b"")


class AsyncQueue:
    """A :class:`tenure.Queue` for ``async`` code."""

    def __init__(self, queue: Queue, pool: Pool) -> None:
        self._queue = queue
        self._pool = pool

    async def push(self, value: str | bytes, *, priority: int = 0) -> int:
        """Add an item and return its id."""
        return await self._pool.call(self._queue.push, value, priority=priority)

    def pop(
        self,
        *,
        wait: float | timedelta | None = None,
        ttl: float | timedelta = 6.0,
        session: AsyncSession | None = None,
    ) -> Acquisition[AsyncQueueItem]:
        """Wait for the first item, and take it."""
        return claiming(AsyncQueueItem, self._queue.pop, wait=wait, ttl=ttl, session=session)

    async def waiting_items(self) -> int:
        """Return the number of items that no consumer has taken."""
        return await self._pool.call(self._queue.waiting_items)


class AsyncQueueItem(AsyncGuard):
    """A :class:`tenure.QueueItem` for ``async`` code."""

    _guard: QueueItem

    @property
    def id(self) -> int:
        """The id of the item. It stays the same if the item is taken several times."""
        return self._guard.id

    @property
    def value(self) -> bytes:
        """The content of the item."""
        return self._guard.value

    @property
    def text(self) -> str:
        """The content, decoded as a UTF-8 string."""
        return self._guard.text

    async def done(self) -> None:
        """Remove the item from the queue. Raises :class:`Lost` if it was lost, so that another consumer gets it."""
        give_up(self._held)  # The release is intended, so an enclosing `run` must not cancel its work.
        await in_own_thread(self._guard.done)
