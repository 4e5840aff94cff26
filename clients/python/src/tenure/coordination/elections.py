"""Elections: one leader for each name, which publishes a value."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from datetime import timedelta

from .._http.polling import Pending, Steps
from .._http.threads import Acquisition, Pool, in_own_thread
from .._http.watching import AsyncWatch, Watch
from ..sessions import Guard, Session
from ._claims import bytes_of, value_field
from ._primitive import Primitive, holders_of
from .guards import AsyncGuard, AsyncSession, claiming
from .primitive import Holder


class Election:
    """A leader election among the processes of an application. Candidates lead in the order of their arrival."""

    def __init__(self, primitive: Primitive) -> None:
        self._primitive = primitive

    def campaign(
        self,
        value: str | bytes = "",
        *,
        wait: float | timedelta | None = None,
        ttl: float | timedelta = 6.0,
        session: Session | None = None,
    ) -> Leadership:
        """Wait until this process leads. Others see ``value``. For the options, see :meth:`tenure.Client.lock`."""
        return self._primitive.claim(Leadership, value_field(value), wait, ttl, session)

    def leader(self) -> Holder | None:
        """Return the current leader, if there is one."""
        return next(iter(holders_of(self._primitive.first_page())), None)

    def watch(self, *, timeout: float | None = None) -> Iterator[Holder | None]:
        """Yield the current leader or ``None``, and then each change of the leader or its value.

        A watch never goes back to an earlier leader, but may skip a brief one. With ``timeout``, the iterator ends once
        nothing has changed for that long.
        """
        return Watch(self._leaders(timeout))

    def _leaders(self, timeout: float | None) -> Steps[Holder | None]:
        # `Pending` marks a poll without a change. It is passed on, and the watch hides it from the caller.
        for holders in self._primitive.holder_lists(timeout):
            yield holders if isinstance(holders, Pending) else next(iter(holders), None)


class Leadership(Guard):
    """The leadership that this process holds."""

    _is_role = True

    def proclaim(self, value: str | bytes) -> None:
        """Replace the value that other clients see. Raises :class:`Lost` if the leadership has ended."""
        self._publish(bytes_of(value))


class AsyncElection:
    """An :class:`tenure.Election` for ``async`` code."""

    def __init__(self, election: Election, pool: Pool) -> None:
        self._election = election
        self._pool = pool

    def campaign(
        self,
        value: str | bytes = "",
        *,
        wait: float | timedelta | None = None,
        ttl: float | timedelta = 6.0,
        session: AsyncSession | None = None,
    ) -> Acquisition[AsyncLeadership]:
        """Wait until this process leads. Other clients see ``value``."""
        return claiming(AsyncLeadership, self._election.campaign, value, wait=wait, ttl=ttl, session=session)

    async def leader(self) -> Holder | None:
        """Return the current leader, if there is one."""
        return await self._pool.call(self._election.leader)

    def watch(self, *, timeout: float | None = None) -> AsyncIterator[Holder | None]:
        """Yield the current leader or ``None``, and then each change of the leader or its value."""
        return AsyncWatch(self._election._leaders(timeout))


class AsyncLeadership(AsyncGuard):
    """A :class:`tenure.Leadership` for ``async`` code."""

    _guard: Leadership

    async def proclaim(self, value: str | bytes) -> None:
        """Replace the value that other clients see. Raises :class:`Lost` if the leadership has ended."""
        await in_own_thread(lambda: self._guard.proclaim(value))
