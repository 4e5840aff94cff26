"""One-time work: the cluster records one success.

A *once* works like a lock that can store an outcome. A caller first looks for the outcome. If there is none, it claims
the once, and gets a ``Guard`` as for a lock. It then does the work, and *settles* the once, which stores the outcome.
``Primitive`` sends the HTTP requests that all coordination primitives share.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from datetime import timedelta
from typing import Any, TypeVar

from .._forms.annotations import check_returned, fitted, returned_by
from .._forms.fields import decoded, value_of
from .._forms.values import dumps
from .._http.threads import Pool, in_own_thread
from ..errors import Invalid, NotFound, TenureError
from ..sessions import Guard
from ._claims import this_process
from ._primitive import Primitive
from .guards import AsyncGuard

T = TypeVar("T")


class Once:
    """Work that succeeds once in the whole cluster, such as a migration.

    If a process dies after the work but before its success is recorded, another process runs the work again. The work
    must therefore be safe to repeat.
    """

    def __init__(self, primitive: Primitive) -> None:
        self._primitive = primitive

    def run(self, work: Callable[[], T], *, wait: float | timedelta | None = None, ttl: float | timedelta = 6.0) -> T:
        """Call ``work`` unless it has succeeded before, and return the recorded outcome.

        One process runs the work at a time, and the others wait. If it raises an exception, the next caller runs it.
        The outcome is stored like the result of a task, and may have 64 KiB. :class:`Lost` means that the claim ended
        during the work, so that the success was not recorded. For the options, see :meth:`tenure.Client.lock`.
        """
        outcome = self._outcome_or_guard(wait, ttl)
        if isinstance(outcome, Guard):
            with outcome as guard:
                outcome = _record_outcome(guard, work(), work)
        result: T = _typed_outcome(outcome, work)
        return result

    def is_done(self) -> bool:
        """Return true if a success is recorded."""
        return self._recorded() is not None

    def outcome(self) -> Any:
        """Return the recorded outcome. Raises :class:`NotFound` if there is none."""
        if (outcome := self._recorded()) is None:
            raise NotFound(f"the once {self._primitive.name!r} has no outcome", code="not-found")
        return value_of(outcome)

    def forget(self) -> bool:
        """Delete the outcome, so that the work can be done again. Returns false if there was none."""
        return self._primitive.http.delete(self._primitive.path)

    def _recorded(self) -> bytes | None:
        view = self._primitive.first_page()
        return None if view.get("outcome") is None else decoded(view, "outcome")

    def _outcome_or_guard(self, wait: float | timedelta | None, ttl: float | timedelta) -> bytes | Guard:
        """Return the recorded outcome, or else wait for the claim that lets this process do the work."""
        while (outcome := self._recorded()) is None:
            try:
                return self._primitive.claim(Guard, this_process(), wait, ttl, None)
            except TenureError as error:
                # "settled" means that another process has recorded the outcome meanwhile, so the loop reads it.
                if error.code != "settled":
                    raise
        return outcome


class AsyncOnce:
    """A :class:`tenure.Once` for ``async`` code."""

    def __init__(self, once: Once, pool: Pool) -> None:
        self._once = once
        self._pool = pool

    async def run(
        self, work: Callable[[], Awaitable[T]], *, wait: float | timedelta | None = None, ttl: float | timedelta = 6.0
    ) -> T:
        """Await ``work()`` unless it has succeeded before, and return the recorded outcome.

        If the claim is about to be lost, the work is cancelled, and :class:`Lost` is raised.
        """
        # If this coroutine is cancelled, `_release` releases a guard that the thread still receives.
        outcome = await in_own_thread(lambda: self._once._outcome_or_guard(wait, ttl), _release)
        if isinstance(outcome, Guard):
            async with AsyncGuard(outcome) as guard:
                value = await guard.run(work())
                outcome = await in_own_thread(lambda: _record_outcome(guard._guard, value, work))
        result: T = _typed_outcome(outcome, work)
        return result

    async def is_done(self) -> bool:
        """Return true if a success is recorded."""
        return await self._pool.call(self._once.is_done)

    async def outcome(self) -> Any:
        """Return the recorded outcome. Raises :class:`NotFound` if there is none."""
        return await self._pool.call(self._once.outcome)

    async def forget(self) -> bool:
        """Delete the outcome, so that the work can be done again. Returns false if there was none."""
        return await self._pool.call(self._once.forget)


def _record_outcome(guard: Guard, value: object, work: Callable[[], object]) -> bytes:
    outcome = dumps(value).encode()
    check_returned(value, work)
    if len(outcome) > OUTCOME_MAX:
        message = f"the work was done, but its outcome has {len(outcome)} bytes, and only {OUTCOME_MAX} can be recorded"
        raise Invalid(message, code="invalid", hint="store the data elsewhere, and return a reference")
    guard._settle(outcome)
    return outcome


def _typed_outcome(outcome: bytes, work: Callable[[], object]) -> Any:
    """Return an outcome with the annotated types. The caller that has run the work gets the same as all others."""
    try:
        return fitted(value_of(outcome), returned_by(work))
    except ValueError as error:
        hint = "correct the annotation, or read the plain value with outcome()"
        raise Invalid(f"the recorded outcome does not fit the work: {error}", code="invalid", hint=hint) from error


def _release(found: bytes | Guard) -> None:
    if isinstance(found, Guard):
        found.release()


#: The maximum size of an outcome, in bytes.
OUTCOME_MAX = 64 * 1024
