"""The defaults that a Django project gives to the rest of the package, which does not depend on Django.

They are the time zone of schedules, the project's task functions and their prefix, the wait for a commit, and the
runner for the *immediate mode*. In that mode, a submitted task runs in the calling process, without a cluster.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import Any, TypeVar

from asgiref.sync import async_to_sync, sync_to_async
from django.apps import apps
from django.conf import ENVIRONMENT_VARIABLE, settings
from django.db import connections

from .._base.transactions import open_transactions
from .._calls.project import Project
from .._immediate import LocalRunner
from .._workflows.local.loop import Finish
from .._workflows.local.task import LocalTask
from ..submitted import Task
from ..tasks import Call
from ._settings import configured
from ._submit import DeferredTask
from ._tasks import discover, make_declared_functions

T = TypeVar("T")


class DjangoProject(Project):
    """Reads the defaults from the settings. A program may import this package without having Django settings."""

    def zone(self) -> str | None:
        return settings.TIME_ZONE if settings.configured or os.environ.get(ENVIRONMENT_VARIABLE) else None

    def runner(self) -> LocalRunner | None:
        return RUNNER if settings.configured and configured().is_immediate else None

    def load_tasks(self) -> None:
        if apps.ready:  # The URLs cannot be imported earlier.
            discover()
        make_declared_functions()

    def prefix(self) -> str:
        return configured().PREFIX if settings.configured else ""

    def submit_at_commit(self, call: Call[Any], options: Mapping[str, Any]) -> Task[Any] | None:
        databases = open_transactions()
        return DeferredTask(call, options, databases) if databases else None


class DjangoRunner(LocalRunner):
    """Runs a task once, in the calling process.

    Suppose that a test creates a row in its transaction, and submits a task that reads it. Django's connections belong
    to threads, so the task sees that row only if its queries run in the caller's thread.

    The base class wraps the run of a task in a blocking function, ``work``. It passes that to ``block`` for a blocking
    caller, and to ``wait`` for an ``async`` one. To run an ``async`` task, ``work`` needs a ``Finish``: a function that
    runs a coroutine and returns its value. This class takes that function from asgiref, whose ``async_to_sync`` and
    ``sync_to_async`` send the queries to the thread that has the connection.
    """

    def task(self, call: Call[Any], new: Mapping[str, Any], finish: Finish) -> LocalTask:
        """Return a task that runs once, whereas the base class gives a workflow several attempts."""
        return LocalTask(call, new, finish)

    def block(self, work: Callable[[Finish], T]) -> T:
        if asyncio._get_running_loop() is None:
            return work(async_to_sync(_wait_for))
        # This is a blocking call from within an event loop. Django allows no query in the loop's thread, and the thread
        # that has the connection may be waiting for the loop. So the task gets a new thread, with its own connections.
        with ThreadPoolExecutor(1, thread_name_prefix="tenure-test") as thread:
            # The new thread has no event loop, so this call takes the branch above.
            running = thread.submit(self.block, work)
            thread.submit(connections.close_all)
            return running.result()

    async def wait(self, work: Callable[[Finish], T]) -> T:
        result: T = await sync_to_async(self.block)(work)
        return result


async def _wait_for(result: Awaitable[object]) -> object:
    return await result


RUNNER = DjangoRunner()
