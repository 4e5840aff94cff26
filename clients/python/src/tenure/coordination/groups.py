"""Groups: lists of the processes that are present, each with a value."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass
from datetime import timedelta
from functools import partial

from .._http.polling import Pending, Steps
from .._http.threads import Acquisition, Pool, in_own_thread
from .._http.watching import AsyncWatch, Watch
from ..sessions import Guard, Session
from ._claims import bytes_of, value_field
from ._primitive import Primitive, holders_of
from .guards import AsyncGuard, AsyncSession, claiming
from .primitive import Holder
from .registrations import AsyncRegistration, Registration


class Group:
    """A group of live processes, for service discovery and failure detection.

    A member is listed until it leaves or its session ends, so a listed member may already be dead.
    """

    def __init__(self, primitive: Primitive, registrations: set[Registration] | None = None) -> None:
        self._primitive = primitive
        self._registrations = set() if registrations is None else registrations

    def join(
        self, value: str | bytes = "", *, ttl: float | timedelta = 6.0, session: Session | None = None
    ) -> Membership:
        """Join the group. Other clients see ``value``. For ``ttl`` and ``session``, see :meth:`tenure.Client.lock`."""
        # A join never waits for other members. The wait limit only leaves time to retry after a lost response.
        return self._primitive.claim(Membership, value_field(value), self._primitive.http.timeout, ttl, session)

    def register(self, value: str | bytes = "", *, ttl: float | timedelta = 6.0) -> Registration:
        """Stay in the group until the registration is ended, and join again whenever the membership has ended.

        Use this for a service that must not depend on the availability of the cluster. It returns immediately, even
        during an outage. If this process dies, it is removed from the group after ``ttl`` seconds.
        """
        return Registration(self._primitive, value_field(value), ttl, self._registrations)

    def members(self) -> list[Holder]:
        """Return the members in the order in which they joined."""
        return holders_of(self._primitive.read())

    def watch(self, *, timeout: float | None = None) -> Iterator[GroupChange]:
        """Yield the current members, who all count as ``joined``, and then each change.

        A watch never goes back to an earlier state, but may skip a brief one. With ``timeout``, the iterator ends once
        nothing has changed for that long.
        """
        return Watch(self._changes(timeout))

    def _changes(self, timeout: float | None) -> Steps[GroupChange]:
        before: dict[int, Holder] = {}
        for members in self._primitive.holder_lists(timeout):
            # `Pending` marks a poll without a change. It is passed on, and the watch hides it from the caller.
            if isinstance(members, Pending):
                yield members
                continue
            after = {member.fence: member for member in members}
            yield GroupChange(
                members,
                joined=[member for member in members if member.fence not in before],
                left=[member for member in before.values() if member.fence not in after],
                updated=[member for member in members if before.get(member.fence, member) != member],
            )
            before = after


@dataclass(frozen=True)
class GroupChange:
    """The members of a group, and the differences from the previous list of the same watch."""

    members: list[Holder]
    joined: list[Holder]
    #: The former members, with their last known values.
    left: list[Holder]
    #: The members that have published a new value.
    updated: list[Holder]


class Membership(Guard):
    """The membership of this process in a group. Entering it again joins with the latest value."""

    _is_role = True

    def set(self, value: str | bytes) -> None:
        """Replace the value of this member. Raises :class:`Lost` if the membership has ended."""
        self._publish(bytes_of(value))
        # If this guard is entered again later, it must join with the new value.
        if self._claim_again:
            self._claim_again = partial(self._claim_again, fields=value_field(value))

    def leave(self) -> None:
        """Leave the group."""
        self.release()


class AsyncGroup:
    """A :class:`tenure.Group` for ``async`` code."""

    def __init__(self, group: Group, pool: Pool) -> None:
        self._group = group
        self._pool = pool

    def join(
        self, value: str | bytes = "", *, ttl: float | timedelta = 6.0, session: AsyncSession | None = None
    ) -> Acquisition[AsyncMembership]:
        """Join the group. Other clients see ``value``."""
        return claiming(AsyncMembership, self._group.join, value, ttl=ttl, session=session)

    def register(self, value: str | bytes = "", *, ttl: float | timedelta = 6.0) -> AsyncRegistration:
        """Stay in the group until the registration is ended, like :meth:`tenure.Group.register`. It does not block."""
        return AsyncRegistration(self._group.register(value, ttl=ttl))

    async def members(self) -> list[Holder]:
        """Return the members in the order in which they joined."""
        return await self._pool.call(self._group.members)

    def watch(self, *, timeout: float | None = None) -> AsyncIterator[GroupChange]:
        """Yield the current members, and then each change."""
        return AsyncWatch(self._group._changes(timeout))


class AsyncMembership(AsyncGuard):
    """A :class:`tenure.Membership` for ``async`` code."""

    _guard: Membership

    async def set(self, value: str | bytes) -> None:
        """Replace the value of this member. Raises :class:`Lost` if the membership has ended."""
        await in_own_thread(lambda: self._guard.set(value))

    async def leave(self) -> None:
        """Leave the group."""
        await self.release()
