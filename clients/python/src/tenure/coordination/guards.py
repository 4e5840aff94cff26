"""Sessions and guards for ``async`` code.

Each class wraps its blocking counterpart from ``tenure.sessions``, and makes the requests in other threads, so that
they do not block the event loop.

``await guard.run(work())`` cancels the work when the lock may be lost. It watches two things: the time for which the
session is still guaranteed to last (``valid_for``, or ``_lease`` in a guard), and a flag that is set if the session or
the claim ends early (``_ended``). A guard's ``_watched()`` returns that flag, and starts a thread that asks the cluster
about the claim.

A deliberate release would look like a loss, too. So each release first calls ``give_up``, which keeps ``run`` from
cancelling work that releases its own guard.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from typing import TYPE_CHECKING, Any, TypeVar

from .._base.leases import give_up, run_during
from .._http.threads import Acquisition, acquisition, in_own_thread, release_in_own_thread
from ..errors import Lost
from ..sessions import Guard, Session
from ._claims import G

if TYPE_CHECKING:
    from typing_extensions import Self

T = TypeVar("T")
A = TypeVar("A", bound="AsyncGuard")


class AsyncSession:
    """A :class:`tenure.Session` for ``async`` code. A thread renews it, so it survives a blocked event loop."""

    def __init__(self, session: Session) -> None:
        self._session = session
        #: The id of the session, such as ``s42``.
        self.id = session.id

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    @property
    def valid_for(self) -> float:
        """The number of seconds for which the session is guaranteed to last. Zero if it may have ended."""
        return self._session.valid_for

    async def wait_lost(self, timeout: float | None = None) -> bool:
        """Wait until the session may have ended. Returns false after ``timeout`` seconds."""
        await self._session._ended.wait_during_async(lambda: self.valid_for, timeout)
        return self.valid_for == 0.0

    async def run(self, work: Awaitable[T]) -> T:
        """Await ``work`` for as long as the session lasts, like :meth:`AsyncGuard.run`."""
        loss = Lost(f"session {self.id} may have ended", code="lost")
        return await run_during(lambda: self.valid_for, self._session._ended, work, loss, self._session)

    async def close(self) -> None:
        """End the session."""
        give_up(self._session)
        await release_in_own_thread(self._session.close)


class AsyncGuard:
    """A :class:`tenure.Guard` for ``async`` code.

    Only one asyncio task at a time can be in a guard's ``async with`` block. Tasks that share a lock should share the
    request for it, without awaiting it, and each use ``async with`` on that request.
    """

    def __init__(self, guard: Guard) -> None:
        self._guard = guard
        self.session = AsyncSession(guard.session)
        #: The fencing token. It increases with each holder, so a storage system can reject earlier holders.
        self.fence = guard.fence
        self._right = guard._right

    async def __aenter__(self) -> Self:
        guard = self._guard
        # This raises an error if another block is using the guard, because waiting would block the event loop.
        guard._begin_block(may_wait=False)
        try:
            # An earlier block may have released the guard. It is then claimed again, with a new fencing token.
            if claim := guard._next_claim():
                # `_wait` limits the wait. If this task is cancelled meanwhile, a late grant is released.
                guard._take_over(await in_own_thread(partial(claim, guard._wait), Guard.release))
                self.session, self.fence = AsyncSession(guard.session), guard.fence
        except BaseException:
            guard._end_block()
            raise
        return self

    async def __aexit__(self, *error: Any) -> None:
        give_up(self._held)
        await release_in_own_thread(lambda: self._guard.__exit__(*error))

    @property
    def valid_for(self) -> float:
        """The number of seconds for which the primitive is guaranteed to be held. Zero if it may be lost."""
        return self._guard.valid_for

    def check(self) -> None:
        """Raise :class:`Lost` if the primitive may have been lost."""
        self._guard.check()

    async def wait_lost(self, timeout: float | None = None) -> bool:
        """Wait until the primitive is lost or released. Returns false after ``timeout`` seconds."""
        await self._guard._watched().wait_during_async(self._guard._lease, timeout)
        return self.valid_for == 0.0

    async def run(self, work: Awaitable[T]) -> T:
        """Await ``work`` for as long as the primitive is held, and return its result. This releases nothing.

        The work is cancelled 20 ms before the guard expires, or as soon as the cluster reports that the claim has
        ended. :class:`Lost` is then raised. Work that blocks the event loop or ignores the cancellation may outlast the
        guard, and so may a frozen process. Only the fencing token protects against these.

        Work that releases the guard itself, for example with ``item.done()``, is not cancelled and runs to its end.
        """
        loss = Lost(f"{self._guard._title} may be lost, so its work was cancelled", code="lost")
        try:
            return await run_during(self._guard._lease, self._guard._watched(), work, loss, self._held)
        except Lost as error:
            # Note that the program has been told of the loss, unless the error is another `Lost` from the work itself.
            self._guard._knows_of_loss |= error is loss
            raise

    async def release(self) -> None:
        """Release the primitive."""
        give_up(self._held)
        await release_in_own_thread(self._guard.release)

    @property
    def _held(self) -> object:
        """The object that a release ends. Releasing a guard and closing a session that it owns are the same."""
        return self._guard.session if self._guard._owns_session else self._guard


def claiming(
    wrap: Callable[[G], A], claim: Callable[..., G], *args: Any, session: AsyncSession | None, **options: Any
) -> Acquisition[A]:
    """Return an ``async`` request that calls the blocking function ``claim``, and converts its guard with ``wrap``.

    Cancelling the request withdraws the claim.
    """
    return acquisition(lambda: claim(*args, session=session and session._session, **options), _release, wrap)


def _release(guard: Guard) -> None:
    guard.release()


__all__ = ["AsyncGuard", "AsyncSession"]
