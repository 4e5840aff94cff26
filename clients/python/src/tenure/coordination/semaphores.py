"""Semaphores with a fixed number of permits."""

from __future__ import annotations

from datetime import timedelta

from .._http.threads import Acquisition
from ..sessions import Guard, Session
from ._claims import this_process
from ._primitive import Primitive
from .guards import AsyncGuard, AsyncSession, claiming


class Semaphore:
    """A semaphore for the whole cluster. All clients that use it at the same time must give the same limit."""

    def __init__(self, primitive: Primitive, limit: int) -> None:
        self._primitive = primitive
        self._limit = limit

    def acquire(
        self,
        count: int = 1,
        *,
        wait: float | timedelta | None = None,
        ttl: float | timedelta = 6.0,
        session: Session | None = None,
    ) -> Guard:
        """Wait until ``count`` permits are free and all earlier claims have been served.

        For the options, see :meth:`tenure.Client.lock`.
        """
        fields = {"count": count, "limit": self._limit, **this_process()}
        return self._primitive.claim(Guard, fields, wait, ttl, session)


class AsyncSemaphore:
    """A :class:`tenure.Semaphore` for ``async`` code."""

    def __init__(self, semaphore: Semaphore) -> None:
        self._semaphore = semaphore

    def acquire(
        self,
        count: int = 1,
        *,
        wait: float | timedelta | None = None,
        ttl: float | timedelta = 6.0,
        session: AsyncSession | None = None,
    ) -> Acquisition[AsyncGuard]:
        """Wait until ``count`` permits are free and all earlier claims have been served."""
        return claiming(AsyncGuard, self._semaphore.acquire, count, wait=wait, ttl=ttl, session=session)
