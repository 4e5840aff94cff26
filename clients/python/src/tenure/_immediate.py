"""The immediate mode, in which a submission runs its task without a cluster and returns when the task has finished.

It lets an application test its code without starting a cluster and a worker. The submission goes to
``LocalRunner.submit``, whose ``_submit`` runs the task and returns a ``FinishedTask`` with the outcome.

The code that runs a task is blocking, but the task's function may be ``async``. So that code receives ``finish``, a
function that runs a coroutine to its end and returns its result. ``block`` supplies it for a blocking caller, and
``wait`` for an ``async`` one.

Throughout the file, ``new`` is the JSON body with which the task would be submitted to a cluster.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Coroutine, Generator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from contextvars import copy_context
from functools import partial
from typing import TYPE_CHECKING, Any, TypeVar

from ._calls.options import given
from ._calls.results import read_result
from ._calls.status import TaskStatus
from ._submission.describe import describe
from ._submission.functions import function_of
from ._submission.hooks import tell_submitted
from ._workflows.local.attempts import ResumingTask
from ._workflows.local.loop import Finish, LocalLoop
from ._workflows.local.task import LocalTask, NeedsCluster
from .errors import TenureError
from .submitted import Task
from .tasks import Call, TaskFunction

T = TypeVar("T")

#: The number of attempts after which a workflow counts as endless.
ATTEMPTS = 100_000


class LocalRunner:
    """Runs tasks in this process. A workflow gets its attempts as on a cluster, and any other task runs once."""

    def __init__(self, attempts: int = ATTEMPTS) -> None:
        self._attempts = attempts

    def submit(self, call: Call[T], options: Mapping[str, Any], new: dict[str, Any] | None = None) -> Task[T]:
        """Run a task, and return its handle. As on a cluster, the task's error is only in that handle and the log."""
        return self.block(partial(self._submit, call, options, new))

    async def submit_async(self, call: Call[T], options: Mapping[str, Any]) -> Task[T]:
        """The ``async`` variant of :meth:`submit`."""
        return await self.wait(partial(self._submit, call, options, None))

    def run(self, call: Call[Any], new: Mapping[str, Any]) -> Any:
        """Run a described task, and return its result or raise its error."""
        return self.block(lambda finish: self.task(call, new, finish).run())

    def task(self, call: Call[Any], new: Mapping[str, Any], finish: Finish) -> LocalTask:
        """Return a task that has not started."""
        return ResumingTask(call, new, finish, attempts=self._attempts)

    def block(self, work: Callable[[Finish], T]) -> T:
        """Call ``work`` in this thread, with the function that runs its coroutines."""
        with closing(LocalLoop()) as loop:
            return work(loop.finish)

    async def wait(self, work: Callable[[Finish], T]) -> T:
        """Call ``work`` in another thread. Its coroutines run in this event loop."""
        loop = asyncio.get_running_loop()

        def finish(coroutine: Coroutine[Any, Any, Any]) -> Any:
            return asyncio.run_coroutine_threadsafe(coroutine, loop).result()

        # Many concurrent runs would occupy all threads of the loop, which the code of their steps needs.
        thread = ThreadPoolExecutor(1, thread_name_prefix="tenure-test")
        running = thread.submit(copy_context().run, work, finish)
        thread.shutdown(wait=False)
        return await asyncio.wrap_future(running)

    def _submit(self, call: Call[T], options: Mapping[str, Any], new: dict[str, Any] | None, finish: Finish) -> Task[T]:
        # Build and check the submission as for a cluster. `given` drops the options that are not set, and `function`
        # is `None` if the call has only the name of a task type.
        options, function = given(options), function_of(call.kind)
        new = new or describe(call, options=options)
        if (size := len(new["payload_text"].encode())) > INPUT_MAX:
            raise TenureError(f"the input has {size} bytes, more than the {INPUT_MAX} allowed", code="too-large")
        task = self.task(Call(function or call.kind, call.args, call.kwargs), new, finish)
        tell_submitted(new, ID)  # Calls the application's hooks for a recorded task.

        # Run the task, unless one of its dependencies has failed. `task.status()` runs it to its end.
        if any(isinstance(one, FinishedTask) and one.status().state != "done" for one in options.get("after", ())):
            end: Mapping[str, Any] = {"state": "failed", "message": "a task in `after` has failed", "attempts": 0}
        else:
            end = task.status()
        if end["state"] != "done":
            logging.getLogger("tenure").error("`%s` has failed: %s", new["kind"], end.get("output") or end["message"])
        return FinishedTask({"id": ID, "kind": new["kind"], "is_final": True, "attempts": 1, **end}, function)


class FinishedTask(Task[T]):
    """The handle for a task that has run without a cluster. It has only a status and a result."""

    def __init__(self, view: Mapping[str, Any], function: TaskFunction[Any, Any] | None) -> None:
        self.id, self._view = view["id"], view
        # The inherited methods read these fields of `Task`. No task type is expected (`_of`).
        self._of, self._function, self._is_for_async = None, function, False

    def __await__(self) -> Generator[Any, None, T]:
        return self.result_async().__await__()

    # The other inherited methods reach the cluster through `_http` or `_ends`, and so get a helpful error. The method
    # is hidden from type checkers, which would otherwise accept any attribute.
    if not TYPE_CHECKING:

        def __getattr__(self, name):
            if name in ("_http", "_ends"):
                raise NeedsCluster("this task has finished without a cluster; use tenure.testing.cluster()")
            return super().__getattr__(name)

    def status(self) -> TaskStatus:
        return TaskStatus({"history": [], **self._view})

    def result(self, timeout: float | None = None) -> T:
        result: T = read_result(self._function, self._view)
        return result

    async def result_async(self, timeout: float | None = None) -> T:
        return self.result()


#: The id of every task without a cluster. No task of a cluster has it.
ID = "t0"


#: The maximum size of an input, in bytes.
INPUT_MAX = 1024 * 1024
