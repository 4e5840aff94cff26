"""The event loop for the ``async`` functions of tasks without a cluster.

Suppose that a test runs an ``async`` task function without a worker. The caller expects a plain value, so this module
runs the coroutine to its end. The caller may itself be inside an event loop, as an ``async`` test is.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from contextvars import copy_context
from typing import Any

from ..._attempt.context import CURRENT
from ...attempts import Attempt
from ..event_loop import context_of

#: A function that returns the value of a coroutine.
Finish = Callable[[Coroutine[Any, Any, Any]], Any]


class LocalLoop:
    """One loop for all attempts, as in a worker. It runs in the calling thread, unless that has a running loop."""

    def __init__(self) -> None:
        self._loop: asyncio.AbstractEventLoop | None = None

    def finish(self, coroutine: Coroutine[Any, Any, Any]) -> Any:
        """Run a coroutine in this loop, block until it ends, and return its value."""
        self._loop = self._loop or asyncio.new_event_loop()
        if self._loop.is_running():
            # Another thread is running the loop, for example for the parent of this child task.
            return asyncio.run_coroutine_threadsafe(coroutine, self._loop).result()
        if asyncio._get_running_loop() is None:
            return self._loop.run_until_complete(coroutine)
        # The calling thread is inside another loop, and a thread can run only one loop at a time.
        with ThreadPoolExecutor(1, thread_name_prefix="tenure-test") as thread:
            return thread.submit(copy_context().run, self._loop.run_until_complete, coroutine).result()

    def close(self) -> None:
        if self._loop is not None:
            with closing(self._loop):
                self.finish(_clean_up())


def finish_alone(coroutine: Coroutine[Any, Any, Any]) -> Any:
    """Run a coroutine in an event loop of its own, and return its value."""
    with closing(LocalLoop()) as loop:
        return loop.finish(coroutine)


def waiting_tasks(attempt: Attempt) -> Iterator[asyncio.Task[Any]]:
    """Return the asyncio tasks that wait in the context of an attempt. The loop may also have tasks of the test."""
    return (task for task in asyncio.all_tasks() if context_of(task).get(CURRENT) is attempt)


async def _clean_up() -> None:
    """Cancel the asyncio tasks that remain and release the loop's resources, as ``asyncio.run`` does at its end."""
    remaining = asyncio.all_tasks() - {asyncio.current_task()}
    for task in remaining:
        task.cancel()
    await asyncio.gather(*remaining, return_exceptions=True)
    await asyncio.get_running_loop().shutdown_asyncgens()
    await asyncio.get_running_loop().shutdown_default_executor()
