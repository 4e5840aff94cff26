"""The event loop in which a worker runs ``async`` functions.

Suppose that a task function calls ``os.fork``. The child process has a copy of the loop, with the functions of all
other attempts, and must not run them a second time. So the child exits when the code that has forked returns to the
loop or to its pool of threads. ``ending_children`` does that: it ends a forked child that leaves its block.

``LoopThread`` runs the loop. ``_ForkGuard`` applies that rule to each asyncio task, and ``_Pool`` to each call in a
thread. ``process()`` identifies the current process, so its value differs in a forked child.
"""

from __future__ import annotations

import asyncio
import os
import threading
from collections.abc import Callable, Coroutine, Generator
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any

from .._attempt.context import running
from .._fork import ending_children, process
from .threads import DAEMON
from .work import Work


class LoopThread:
    """A thread that runs an event loop."""

    def __init__(self) -> None:
        self.loop = asyncio.new_event_loop()
        self.loop.set_task_factory(_create_task)
        self.loop.set_default_executor(_Pool(thread_name_prefix="asyncio"))
        self._is_closed = False
        self._thread = threading.Thread(target=self._run, name="tenure-async", daemon=DAEMON)
        self._thread.start()

    def close(self) -> None:
        """End the thread, after functions that were cancelled have had time to clean up."""
        asyncio.run_coroutine_threadsafe(_await_other_tasks(), self.loop).result()
        self.loop.call_soon_threadsafe(self._stop)
        self._thread.join()
        self.loop.close()

    def _stop(self) -> None:
        self._is_closed = True
        self.loop.stop()

    def _run(self) -> None:
        """Run the loop, and again if the code of an attempt ends it."""
        _this_thread.loop = self.loop
        while not self._is_closed:
            try:
                with ending_children():
                    self.loop.run_forever()
            except (SystemExit, KeyboardInterrupt) as error:
                # An asyncio task passes the error on to its awaiter, but a callback has none.
                self.loop.call_exception_handler({"message": "the event loop ignores an exit", "exception": error})


async def _await_other_tasks() -> None:
    functions = asyncio.all_tasks() - {asyncio.current_task()}
    if functions:
        await asyncio.wait(functions, timeout=5.0)


def _create_task(loop: asyncio.AbstractEventLoop, coroutine: Any, **options: Any) -> asyncio.Task[Any]:
    """Create an asyncio task that is guarded against forks, and record it as belonging to the calling attempt."""
    task = asyncio.Task(_ForkGuard(coroutine) if asyncio.iscoroutine(coroutine) else coroutine, loop=loop, **options)
    if attempt := running():
        Work.of(attempt).add(task)
    return task


class _ForkGuard(Coroutine[Any, Any, Any]):
    """Wraps the coroutine of an asyncio task, so that it resumes only in the process that has created it."""

    def __init__(self, coroutine: Any) -> None:
        self._coroutine = coroutine
        self._process = process()

    def send(self, value: Any) -> Any:
        return self._step(self._coroutine.send, value)

    def throw(self, *error: Any) -> Any:
        return self._step(self._coroutine.throw, *error)

    def close(self) -> None:
        self._coroutine.close()

    def __await__(self) -> Generator[Any, Any, Any]:
        raise RuntimeError("only the asyncio task of this coroutine may run it")

    def __getattr__(self, name: str) -> Any:
        return getattr(self._coroutine, name)  # Debuggers and libraries inspect the coroutine of a task.

    def _step(self, resume: Callable[..., Any], *args: Any) -> Any:
        """Run the coroutine until it waits or returns. A process that it forks meanwhile never reaches the loop."""
        if process() != self._process:
            os._exit(0)  # A callback has forked, and has returned.
        with ending_children():
            try:
                awaited = resume(*args)
            except StopIteration as end:
                # The coroutine has returned. The exception is raised again only outside the block, where a forked
                # child has already exited with 0. Inside the block, it would count as an error of the child.
                result = end.value
            else:
                if process() != self._process:
                    raise RuntimeError("a forked child cannot wait in the event loop of its parent: use `asyncio.run`")
                return awaited
        raise StopIteration(result)


class _Pool(ThreadPoolExecutor):
    """The threads of ``asyncio.to_thread``. A process that such a thread forks exits when its call returns."""

    def submit(self, fn: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        def call() -> Any:
            with ending_children():
                return fn(*args, **kwargs)

        return super().submit(call)


_this_thread = threading.local()


def _stop_inherited_loop() -> None:
    """Keep a child from taking the events of its parent, even if a plain callback has forked."""
    if hasattr(_this_thread, "loop"):
        _this_thread.loop.stop()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_stop_inherited_loop)
