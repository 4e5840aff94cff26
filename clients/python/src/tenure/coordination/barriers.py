"""Barriers: a fixed number of processes wait for each other."""

from __future__ import annotations

import weakref
from datetime import timedelta
from functools import partial

from .._base.leases import give_up
from .._http.polling import end_of
from .._http.threads import Acquisition, in_own_thread
from ..errors import Lost
from ..sessions import LOSS_HINT, Guard, Session
from ._primitive import Primitive
from .guards import AsyncGuard, AsyncSession, claiming


class Barrier:
    """A barrier that opens when a given number of parties are waiting. It can be used repeatedly."""

    def __init__(self, primitive: Primitive, parties: int) -> None:
        self._primitive = primitive
        self._parties = parties

    def wait(
        self, timeout: float | timedelta | None = None, *, ttl: float | timedelta = 6.0, session: Session | None = None
    ) -> Pass:
        """Wait until the barrier opens. Raises :class:`Held` after ``timeout`` seconds.

        A party that has died is counted until its session ends. If this party's session expires, :class:`Lost` is
        raised, and the barrier may have counted the party. For the options, see :meth:`tenure.Client.lock`.
        """
        passed = self._primitive.claim(Pass, {"parties": self._parties}, timeout, ttl, session)
        # `leave` compares revisions, so it must ask this cluster, even if `tenure dev` restarts as another one.
        passed._primitive = self._primitive.pinned()
        # Most callers ignore the result, as with `threading.Barrier`. So the pass is released when it is collected: the
        # claim alone in the caller's session, or else the whole session that was opened for it.
        owner = passed.session
        release = partial(owner._release, passed._path) if session else owner.close
        # A finalizer must not block, so `_later` hands the release to another thread.
        passed._finalizer = weakref.finalize(passed, owner._later, release)
        passed._finalizer.atexit = False
        return passed


class Pass(Guard):
    """The guard of a party that has passed a barrier. Releasing it does not wait for the other parties.

    A pass is also released when it is garbage-collected.
    """

    _is_reusable = False
    _primitive: Primitive
    _finalizer: weakref.finalize[..., Pass]

    def release(self) -> None:
        """Release the pass."""
        self._finalizer.detach()
        super().release()

    @property
    def is_leader(self) -> bool:
        """True for exactly one party of each round."""
        return bool(self._grant["leads"])

    def leave(self, timeout: float | None = None) -> None:
        """Leave the barrier, and wait until all parties of this round have left or died. This is a double barrier.

        Raises :class:`TimeoutError` after ``timeout`` seconds, and :class:`Lost` if this party's pass had ended before,
        so that the others may not have waited for it.
        """
        end = end_of(timeout)
        # Read the holders before the release, because they show to which round this party belongs.
        try:
            view = self._primitive.read()
            # Also check the claim itself: in a rebuilt cluster, another party may have the same fencing token.
            is_held = self._was_held()
        finally:
            self.release()
        # A round is one opening of the barrier. This list has this party's round, or is empty if its pass has ended.
        rounds = [holder["round"] for holder in view["holders"] if holder["fence"] == self.fence]
        if not rounds or not is_held:
            raise Lost(f"the pass for {self._title} had already ended", code="lost", hint=LOSS_HINT)

        # Wait until no holder of that round is left.
        view = self._primitive.read()
        while any(holder["round"] in rounds for holder in view["holders"]):
            if (view := self._primitive.changed(view, end)) is None:
                raise TimeoutError(f"other parties have not left {self._title}")


class AsyncBarrier:
    """A :class:`tenure.Barrier` for ``async`` code."""

    def __init__(self, barrier: Barrier) -> None:
        self._barrier = barrier

    def wait(
        self,
        timeout: float | timedelta | None = None,
        *,
        ttl: float | timedelta = 6.0,
        session: AsyncSession | None = None,
    ) -> Acquisition[AsyncPass]:
        """Wait until the barrier opens. A cancelled party is counted until the cluster has applied its withdrawal."""
        return claiming(AsyncPass, self._barrier.wait, timeout, ttl=ttl, session=session)


class AsyncPass(AsyncGuard):
    """A :class:`tenure.Pass` for ``async`` code."""

    _guard: Pass

    @property
    def is_leader(self) -> bool:
        """True for exactly one party of each round."""
        return self._guard.is_leader

    async def leave(self, timeout: float | None = None) -> None:
        """Leave the barrier, and wait until all parties of this round have left or died."""
        # Mark the release as intended, so that it does not cancel the work that runs under this pass.
        give_up(self._held)
        await in_own_thread(lambda: self._guard.leave(timeout))
