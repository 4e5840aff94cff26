"""The defaults that a Django project gives to the rest of the package, which does not depend on Django.

They are the time zone of schedules, the project's task functions, and the runner for the *immediate mode*. In that
mode, a submitted task runs in the calling process, without a cluster.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable, Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import Any, TypeVar

from asgiref.sync import async_to_sync, sync_to_async
from django.apps import apps
from django.conf import ENVIRONMENT_VARIABLE, settings
from django.db import connections

from .._immediate import LocalRunner
from .._submission.project import Project
from .._workflows.local.loop import Finish
from .._workflows.local.task import LocalTask
from ..tasks import Call
from ._settings import configured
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

    def notes(self, kinds: Iterable[str]) -> list[str]:
        """Return the warnings for the start of a worker: one for each task type that lacks the project's prefix."""
        prefix = configured().PREFIX if settings.configured else ""
        return [
            f"runs `{kind}` for every project in the cluster, because the type lacks TENURE['PREFIX']; "
            f'write @tenure.task(name="{prefix}{kind}"), and keep the old name until its tasks have finished'
            for kind in sorted(kinds)
            if not kind.startswith(prefix)
        ]


class DjangoRunner(LocalRunner):
    """Runs a task once, in the calling process.

    Its database queries run in the thread that has the caller's connection, so that they share its transaction.

    The base class passes the run of a task as ``work`` to ``block`` for a blocking caller, and to ``wait`` for an
    ``async`` one. ``work`` is blocking code, and needs a ``Finish``: a function that runs a coroutine and returns its
    value. Here that function comes from asgiref, which sends a coroutine's queries back to the thread of ``work``.
    """

    def task(self, call: Call[Any], new: Mapping[str, Any], finish: Finish) -> LocalTask:
        return LocalTask(call, new, finish)

    def block(self, work: Callable[[Finish], T]) -> T:
        if asyncio._get_running_loop() is None:
            return work(async_to_sync(_wait_for))
        # This is a blocking call from within an event loop. Django allows no query in the loop's thread, and the thread
        # that has the connection may be waiting for the loop. So the task gets a new thread, with its own connections.
        with ThreadPoolExecutor(1, thread_name_prefix="tenure-test") as thread:
            running = thread.submit(self.block, work)
            thread.submit(connections.close_all)
            return running.result()

    async def wait(self, work: Callable[[Finish], T]) -> T:
        result: T = await sync_to_async(self.block)(work)
        return result


async def _wait_for(result: Awaitable[object]) -> object:
    return await result


RUNNER = DjangoRunner()
