"""Runs blocking requests for ``async`` code, in threads.

The ``async`` client has no HTTP code of its own. It calls the blocking code in a thread, in one of two ways:

* A short request, such as reading a key, runs in a ``Pool`` of shared threads.
* A wait without a bound, such as for a lock, runs in :func:`in_own_thread`, so that it delays no other request.

A thread cannot be cancelled like a coroutine. So ``in_own_thread`` gives each thread a ``Hangup``, with which another
thread can shut down the socket of its request. The blocking code gets it from :func:`own_hangup`, and passes it to the
transport. If the coroutine is cancelled, the request raises ``HungUp``, which ends the thread.

Threads do not keep the order of calls. Suppose that a program requests a watch and then writes a key. If the write's
thread were faster, the watch would miss the write. So a watch is opened with ``Pool.start_first``, and later calls wait
until it has begun.

``Acquisition`` makes a blocking acquisition, such as of a lock, usable in ``async with``. A ``PerProcess`` value is
created anew after a fork.
"""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import AsyncIterator, Callable, Coroutine, Generator, Iterator
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import AbstractAsyncContextManager
from contextvars import ContextVar, copy_context
from datetime import timedelta
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, Any, Generic, TypeVar

from .._base.leases import is_work_of
from .._fork import PerProcess
from .._forms.fields import millis
from ..errors import TenureError, Unavailable
from .transport import QUEUED_FOR, Hangup

if TYPE_CHECKING:
    from typing_extensions import ParamSpec

    P = ParamSpec("P")
T = TypeVar("T")
C = TypeVar("C", bound="AbstractAsyncContextManager[Any, None]")

#: The unfinished calls of :meth:`Pool.start_first` in all pools.
_all_started_first: PerProcess[set[Future[Any]]] = PerProcess(set)


class Pool:
    """Threads for short requests. They start on demand in each process, also after :meth:`close`."""

    def __init__(self, size: int, name: str) -> None:
        self._make = partial(ThreadPoolExecutor, size, thread_name_prefix=name)
        self._executor = PerProcess(self._make)
        #: The unfinished calls of :meth:`start_first`.
        self._started_first: PerProcess[set[Future[Any]]] = PerProcess(set)
        #: The time at which the cluster last responded to a call.
        self._responded_at = 0.0

    def get(self) -> ThreadPoolExecutor:
        """Return the executor of this process."""
        return self._executor.get()

    def close(self) -> None:
        """Let the threads end. An executor ends them when the last wait that uses it has dropped it."""
        self._executor = PerProcess(self._make)

    def start_first(self, function: Callable[[], T]) -> Future[T]:
        """Start a function in one of the threads. Later calls of :meth:`call` begin when it has returned.

        A watch is opened in this way, so that it sees every write that the program makes after requesting it.
        """
        future = self.get().submit(copy_context().run, function)
        for unfinished in (self._started_first.get(), _all_started_first.get()):
            unfinished.add(future)
            future.add_done_callback(unfinished.discard)
        return future

    async def call(self, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
        """Call a function in one of the threads.

        The wait for a free thread counts towards the call's timeout, but only since the cluster's last response to any
        call. So all calls fail in time during an outage, whereas none fails in a burst that the cluster is working off.
        """
        return await asyncio.wrap_future(
            self._queue(partial(function, *args, **kwargs), counts_from_last_response=True)
        )

    async def call_within(self, timeout: float | timedelta | None, function: Callable[[], T]) -> T:
        """Call a function that has its own timeout, unless that is ``None``. The whole wait for a thread counts."""
        if timeout is None:
            return await self.call(function)
        queued = self._queue(function, counts_from_last_response=False)
        result = asyncio.wrap_future(queued)
        try:
            await asyncio.wait([result], timeout=millis(timeout) / 1000)
        except asyncio.CancelledError:
            result.cancel()
            raise
        # `cancel` succeeds only if the function has not started. Once it runs, its own timeout applies.
        if queued.cancel():
            message = "the request was not sent, because earlier ones have occupied the client until its timeout"
            raise Unavailable(message, code="deadline", hint="make fewer concurrent calls, or raise the timeout")
        return await result

    def _queue(self, function: Callable[[], T], *, counts_from_last_response: bool) -> Future[T]:
        """Submit a function that begins after the unfinished calls of :meth:`start_first`, and note its wait."""
        earlier, queued_at = self._started_first.get().copy(), time.monotonic()

        def call() -> T:
            if earlier:
                wait(earlier)
            # The transport subtracts this time from the timeout of the function's first request.
            waiting_since = max(queued_at, self._responded_at) if counts_from_last_response else queued_at
            QUEUED_FOR.set(time.monotonic() - waiting_since)
            try:
                result = function()
            except TenureError as error:
                if not isinstance(error, Unavailable):
                    self._responded_at = time.monotonic()  # A refusal is a response, too.
                raise
            self._responded_at = time.monotonic()
            return result

        # This does not use the event loop's default executor, which other code may need meanwhile.
        return self.get().submit(copy_context().run, call)


class Acquisition(Generic[C]):
    """A request for something that must be released. Use it in ``async with``, or await it and release the result.

    Only one block can be open at a time, because ``__aexit__`` is not told which block is ending. Tasks can still share
    a request for an exclusive lock, for which they wait in turn.
    """

    def __init__(self, acquire: Callable[[], Coroutine[Any, Any, C]]) -> None:
        self._acquire = acquire
        self._held: C | None = None
        #: The task that has opened the block.
        self._task: asyncio.Task[Any] | None = None

    def __await__(self) -> Generator[Any, None, C]:
        return self._acquire().__await__()

    async def __aenter__(self) -> C:
        # A nested block would wait for its own outer block. `is_work_of` is true in the asyncio task that has opened
        # the block, and in work that runs on its behalf or under the protection of what it holds.
        # `self._held` is an `async` wrapper, and its own `_held` is the guard or session that its release ends.
        if self._held is not None and is_work_of(self._task, getattr(self._held, "_held", None)):
            raise RuntimeError("this task is already in a block of this request, which cannot be entered twice")
        held = await self
        # Another task has opened a block that is still open, as it can with a shared lock or a semaphore.
        if self._held is not None:
            error = RuntimeError("another block is using this request; make a new request for each block")
            await held.__aexit__(RuntimeError, error, None)
            raise error
        self._held, self._task = held, asyncio.current_task()
        return held

    async def __aexit__(self, *error: Any) -> None:
        held, self._held, self._task = self._held, None, None
        if held is not None:
            await held.__aexit__(*error)


def acquisition(acquire: Callable[[], T], release: Callable[[T], object], wrap: Callable[[T], C]) -> Acquisition[C]:
    """Return the request for a blocking ``acquire``. If the request is cancelled, a late result is released."""

    async def wrapped() -> C:
        return wrap(await in_own_thread(acquire, release))

    return Acquisition(wrapped)


async def in_own_thread(function: Callable[[], T], discard: Callable[[T], object] | None = None) -> T:
    """Call a function in a new thread. ``discard`` receives a result that the cancelled caller has not taken."""
    future: Future[T] = Future()
    future.set_running_or_notify_cancel()
    hangup = Hangup()

    def run() -> None:
        _HANGUP.set(hangup)
        try:
            future.set_result(function())
        except BaseException as error:
            future.set_exception(error)

    def discard_result(_: object) -> None:
        if discard and future.exception() is None:
            _start(lambda: discard(future.result()))

    _start(run)
    try:
        return await asyncio.wrap_future(future)
    except asyncio.CancelledError:
        hangup.hang_up()
        future.add_done_callback(discard_result)
        raise


async def release_in_own_thread(release: Callable[[], object]) -> None:
    """Release something after the watches that are being opened have begun, so that they report the effects.

    Watches are opened with :meth:`Pool.start_first`. Without this wait, a watch that was requested before the release
    could begin after it, and miss it.
    """
    earlier = _all_started_first.get().copy()
    await in_own_thread(lambda: (wait(earlier), release()))


async def each_in_own_thread(items: Iterator[T]) -> AsyncIterator[T]:
    """Yield the items of an iterator that blocks."""
    # Each step returns a list of at most one item, because a future cannot carry `StopIteration`.
    while item := await in_own_thread(lambda: list(islice(items, 1))):
        yield item[0]


def own_hangup() -> Hangup:
    """Return the ``Hangup`` that can end this thread's request. Raises ``HungUp`` if its coroutine was cancelled."""
    hangup = _HANGUP.get() or Hangup()
    hangup.use(None)  # No socket is in use yet, so this only checks for a hang-up.
    return hangup


def _start(function: Callable[[], object]) -> None:
    threading.Thread(target=copy_context().run, args=(function,), name="tenure-wait", daemon=True).start()


_HANGUP: ContextVar[Hangup | None] = ContextVar("tenure_hangup", default=None)
