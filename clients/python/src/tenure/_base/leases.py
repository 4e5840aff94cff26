"""Waits that end no later than a lease, for threads and for coroutines.

Suppose that a coroutine runs while a lock is held. If the lock's session is not renewed in time, the coroutine must be
cancelled just before another client could get the lock. :func:`run_during` does that. The coroutine is called the
*work*, and one call of that function is a *run*.

If the work releases the lock itself, the lease ends as well, but the work must continue. :func:`give_up` records that
case.

A lease is given as a function that returns the number of seconds for which it is certain to last. :class:`Flag` is an
event whose waits end with such a lease.
"""

from __future__ import annotations

import asyncio
import math
import threading
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from contextvars import ContextVar
from typing import Any, TypeVar

from .clock import now

T = TypeVar("T")
Lease = Callable[[], float]


class Flag(threading.Event):
    """An event for which coroutines can wait, too."""

    def __init__(self) -> None:
        super().__init__()
        self._waiters: dict[asyncio.Future[None], asyncio.AbstractEventLoop] = {}

    def set(self) -> None:
        super().set()
        # A waiter is woken by cancelling its future, which ends `asyncio.wait` without an error.
        for waiter, loop in self._waiters.copy().items():
            with suppress(RuntimeError):  # The loop is closed.
                loop.call_soon_threadsafe(waiter.cancel)

    def wait_during(self, lease: Lease, timeout: float | None) -> None:
        """Wait until the flag is set, or the lease or the timeout has ended."""
        for span in spans(lease, timeout):
            if self.wait(span):
                return

    async def wait_during_async(self, lease: Lease, timeout: float | None) -> None:
        """Wait like :meth:`wait_during`, without blocking the event loop."""
        loop = asyncio.get_running_loop()
        waiter = loop.create_future()
        self._waiters[waiter] = loop
        try:
            for span in spans(lease, timeout):
                if self.is_set():
                    return
                await asyncio.wait([waiter], timeout=span)
        finally:
            del self._waiters[waiter]


def spans(lease: Lease, timeout: float | None) -> Iterator[float]:
    """Yield the durations of successive waits, in seconds, until the lease or the timeout has ended."""
    end = math.inf if timeout is None else now() + timeout
    while (span := min(lease(), end - now(), SPAN_MAX)) > 0:
        yield span


class _Run:
    """One call of :func:`run_during`."""

    def __init__(self, held: object) -> None:
        self.held = held
        #: The task that waits for the work.
        self.caller = asyncio.current_task()
        #: True if the work has released ``held`` itself, so that the end of the lease does not cancel it.
        self.is_given_up = False


async def run_during(lease: Lease, ended: Flag, work: Awaitable[T], loss: Exception, held: object) -> T:
    """Return the result of ``work``. If the lease is about to end, cancel the work, wait for it, and raise ``loss``.

    ``ended`` is set if the lease ends early. ``held`` is the lock or other object that the lease protects. If the work
    itself releases it (see :func:`give_up`), the work is not cancelled.
    """
    run = _Run(held)
    # The new task copies the current context, so this run is added to it only while the task is created.
    reset_token = _ENCLOSING.set((*_ENCLOSING.get(), run))
    try:
        task = asyncio.ensure_future(work)
    finally:
        _ENCLOSING.reset(reset_token)
    _BY_TASK[task] = run

    # Wait for the work or for the end of the lease, whichever comes first.
    lease_end = asyncio.ensure_future(ended.wait_during_async(lambda: lease() - MARGIN, None))
    try:
        if lease() > MARGIN:
            await asyncio.wait([task, lease_end], return_when=asyncio.FIRST_COMPLETED)
        if run.is_given_up:
            await asyncio.wait([task])
        if task.done():
            return task.result()
    finally:
        _BY_TASK.pop(task, None)
        lease_end.cancel()
        # Work that still runs has lost its lease, or the caller was cancelled. Let it finish its cleanup.
        if task.cancel():
            await asyncio.wait([task])
    raise loss from (None if task.cancelled() else task.exception())


def give_up(held: object) -> None:
    """Record that the caller is about to release ``held``, so that the work that it belongs to is not cancelled."""
    runs = list(_ENCLOSING.get())
    with suppress(RuntimeError):  # This thread has no event loop.
        if (task := asyncio.current_task()) and task in _BY_TASK:
            runs.append(_BY_TASK[task])
    for run in runs:
        run.is_given_up |= run.held is held


def is_work_of(owner: asyncio.Task[Any] | None, held: object) -> bool:
    """Return true if the current task is ``owner``, or the work of a run that ``owner`` awaits or ``held`` protects.

    A caller uses this to notice that an ``async with`` block is entered again from inside itself, even though the inner
    code runs in another asyncio task. Other tasks that the work starts do not count, because they may outlive it.
    """
    task = asyncio.current_task()
    # Runs can be nested, so go outwards from each work to the task that waits for it.
    while task is not owner:
        if task is None or (run := _BY_TASK.get(task)) is None:
            return False
        if run.held is held:
            break
        task = run.caller
    return True


#: The runs whose work includes the current code. Tasks that the work starts inherit them.
_ENCLOSING: ContextVar[tuple[_Run, ...]] = ContextVar("tenure_runs", default=())

#: The run of each asyncio task that does the work. A task that was created before its run does not have that run in its
#: context.
_BY_TASK: dict[asyncio.Future[Any], _Run] = {}

#: The longest wait between two checks of the lease, in seconds. The timer of a wait stops while the machine is
#: suspended, but the lease keeps running out.
SPAN_MAX = 1.0

#: Time in seconds by which work is cancelled before its lease ends.
MARGIN = 0.02
