"""Inspection of ``asyncio``, which has no public way to tell what a task awaits.

A loop that lacks one of these attributes costs a warning or a second of delay, and changes no outcome.
"""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Collection, Iterator
from typing import Any

from ..attempts import CURRENT, STEP, Attempt


def has_foreign_work(attempt: Attempt, parked: Collection[object]) -> bool:
    """Return true if the function has a timer outside of steps, or a busy task beside the ``parked`` ones."""
    for timer in getattr(asyncio.get_running_loop(), "_scheduled", ()):
        context = getattr(timer, "_context", {})
        if not timer.cancelled() and context.get(CURRENT) is attempt and context.get(STEP) is None:
            return True
    return any(_is_busy(task) for task in (attempt._root, *attempt._tasks()) if task and task not in parked)


def is_racing(task: object) -> bool:
    """Return true if ``as_completed`` or ``wait(FIRST_COMPLETED)`` awaits this task."""
    for callback, _ in _callbacks(task):
        owner = getattr(callback, "__qualname__", "").partition(".")[0]
        if owner in ("as_completed", "_AsCompletedIterator"):
            return True
        if owner == "_wait" and inspect.getclosurevars(callback).nonlocals.get("return_when") == "FIRST_COMPLETED":
            return True
    return False


def _is_busy(task: asyncio.Task[Any]) -> bool:
    awaited = getattr(task, "_fut_waiter", None)
    # The code of a step may leave a task behind, such as the reader of a connection.
    if task.done() or any(context.get(STEP) for _, context in _callbacks(awaited)):
        return False
    return awaited is None or not (_is_join(awaited) or _is_in_join(task))


def _is_join(future: Any) -> bool:
    children = getattr(future, "_children", ())
    return all(it.done() or _is_join(it) for it in children) if children else isinstance(future, asyncio.Task)


def _is_in_join(task: asyncio.Task[Any]) -> bool:
    return any(module == "asyncio.taskgroups" or (module, name) in _JOINS for module, name in _calls(task))


def _calls(task: asyncio.Task[Any]) -> Iterator[tuple[str, str]]:
    coroutine: Any = task.get_coro()
    while frame := getattr(coroutine, "cr_frame", None):
        yield frame.f_globals.get("__name__"), frame.f_code.co_name
        coroutine = coroutine.cr_await


def _callbacks(future: object) -> Any:
    return getattr(future, "_callbacks", None) or ()


#: The coroutines in which ``wait`` and ``as_completed`` await other tasks.
_JOINS = {("asyncio.tasks", "_wait"), ("asyncio.tasks", "_wait_for_one")}
