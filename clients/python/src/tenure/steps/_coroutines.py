"""Bridges between threads and coroutines, so that one implementation serves functions with and without ``async``.

For example, ``step`` and ``step_async`` share one coroutine in ``_workflows/workflow.py``. For ``step``, that coroutine
never yields, and :func:`blocking` runs it. For ``step_async``, it passes its blocking requests to :func:`in_thread`.
"""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Callable, Coroutine
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from contextvars import copy_context
from functools import wraps
from typing import Any, TypeVar, cast

from .._attempt.context import CURRENT
from .._fork import PerProcess

T = TypeVar("T")
F = TypeVar("F", bound=Callable[..., Any])


def blocking(coroutine: Coroutine[Any, Any, T]) -> T:
    """Return the value of a coroutine that blocks its thread and needs no event loop."""
    try:
        coroutine.send(None)
    except StopIteration as end:
        value: T = end.value
        return value
    raise AssertionError("a blocking operation has used the event loop")


def must_await(method: F) -> F:
    """Register each coroutine of an ``async`` method with the attempt, so that a missing ``await`` is detected."""

    @wraps(method)
    def begin(*args: Any, **kwargs: Any) -> Any:
        coroutine, attempt = method(*args, **kwargs), CURRENT.get(None)
        # The placeholder attempt outside a task never ends, so it could not check them.
        if attempt is not None and attempt._state.assignment.function is not None:
            name = args[1] if args[1:] else kwargs.get("name")
            attempt._state.steps.coroutines.add(coroutine, f"{method.__name__}({name!r})")
        return coroutine

    # `begin` is a plain function, so it is marked to make it pass for an `async` one.
    if mark := getattr(inspect, "markcoroutinefunction", None):
        return cast(F, mark(begin))
    vars(begin)["_is_coroutine"] = vars(asyncio.coroutines)["_is_coroutine"]  # The mark before Python 3.12.
    return cast(F, begin)


def in_thread(function: Callable[..., T], /, *args: Any) -> asyncio.Future[T]:
    """Call a blocking function in another thread, with the caller's context variables."""
    # This does not use the event loop's default executor, which the code of steps may occupy.
    return asyncio.wrap_future(_THREADS.get().submit(copy_context().run, function, *args))


async def pass_turns() -> None:
    """Let the event loop carry results and cancellations through nested tasks."""
    for _ in range(TURNS):
        await asyncio.sleep(0)


class Notifier:
    """Lets coroutines of any loop wait for a condition that any thread may change."""

    def __init__(self) -> None:
        self._waiters: dict[asyncio.Event, asyncio.AbstractEventLoop] = {}

    def notify(self) -> None:
        for event, loop in self._waiters.copy().items():
            if loop is asyncio._get_running_loop():
                event.set()
                continue
            with suppress(RuntimeError):  # The loop is closed.
                loop.call_soon_threadsafe(event.set)

    async def next(self, timeout: float | None = None) -> None:
        """Wait for the next notification, or at most ``timeout`` seconds."""
        event, loop = asyncio.Event(), asyncio.get_running_loop()
        timer = None if timeout is None else loop.call_later(timeout, event.set)
        self._waiters[event] = loop
        try:
            await event.wait()
        finally:
            del self._waiters[event]
            if timer:
                timer.cancel()

    async def until(self, condition: Callable[[], object]) -> None:
        """Wait until the condition is true. It is checked again after each notification."""
        event = asyncio.Event()
        self._waiters[event] = asyncio.get_running_loop()
        try:
            while not condition():
                await event.wait()
                event.clear()
        finally:
            del self._waiters[event]


#: The number of loop iterations that ``pass_turns`` yields. Each level of ``gather`` or ``TaskGroup`` takes two.
TURNS = 16

#: The number of requests that the ``async`` functions of one process have in flight.
REQUESTS_MAX = 64

_THREADS = PerProcess(lambda: ThreadPoolExecutor(REQUESTS_MAX, thread_name_prefix="tenure-steps"))
