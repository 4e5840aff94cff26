"""Detects a forgotten ``await`` on a step method, which would otherwise skip the step silently.

In an ``async`` workflow, calling a step method only creates a coroutine. Each such coroutine is registered here, and
one that has never started is reported as a mistake in the workflow's code.
"""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Coroutine, Iterator
from typing import Any

from ..errors import Mistake


class Coroutines:
    """The step coroutines that have not started, each with a description of its call. Any thread may use this."""

    __slots__ = ("_calls", "_prune_above")

    def __init__(self) -> None:
        self._calls: dict[Coroutine[Any, Any, Any], str] = {}
        self._prune_above = PRUNE_MIN

    def __bool__(self) -> bool:
        if self._calls:
            self._prune()
        return bool(self._calls)

    def add(self, coroutine: Coroutine[Any, Any, Any], call: str) -> None:
        self._calls[coroutine] = call
        if len(self._calls) > self._prune_above:
            self._prune()

    def refuse_unawaited(self) -> None:
        """Raise :class:`Mistake` if a step coroutine was created, but was neither awaited nor scheduled."""
        # `self` is true while a coroutine has not started: see `__bool__`.
        if self and asyncio._get_running_loop():
            for scheduled in _scheduled():
                self._calls.pop(scheduled, None)
        if self:
            raise Mistake(f"`{next(iter(self._calls.values()))}` was never awaited; put `await` before it")

    def _prune(self) -> None:
        for coroutine in self._calls.copy():
            if inspect.getcoroutinestate(coroutine) != inspect.CORO_CREATED:
                self._calls.pop(coroutine, None)
        self._prune_above = max(2 * len(self._calls), PRUNE_MIN)


def _scheduled() -> Iterator[Any]:
    """Yield the coroutines that asyncio tasks are about to start, or have received as arguments.

    These do not count as forgotten, because a workflow may finish without waiting for one of its branches.
    """
    for task in asyncio.all_tasks():
        coroutine = task.get_coro()
        coroutine = getattr(coroutine, "_coroutine", coroutine)  # The loop of a worker wraps it.
        if inspect.iscoroutine(coroutine) and inspect.getcoroutinestate(coroutine) == inspect.CORO_CREATED:
            yield coroutine
            yield from filter(inspect.iscoroutine, inspect.getcoroutinelocals(coroutine).values())


#: The number of coroutines that are kept before the started ones are pruned.
PRUNE_MIN = 16
