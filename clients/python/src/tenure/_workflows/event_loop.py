"""Inspection of ``asyncio``, which has no public way to tell what a task awaits.

A loop that lacks one of these attributes costs a warning or a second of delay, and changes no outcome.
"""

from __future__ import annotations

import asyncio
import gc
import inspect
from collections.abc import Collection, Iterator
from types import FrameType, MethodType
from typing import Any

from .._attempt.context import CURRENT
from .._attempt.state import state_of
from .._attempt.steps import STEP
from ..attempts import Attempt


def has_foreign_work(attempt: Attempt, parked: Collection[object]) -> bool:
    """Return true if the function has a timer outside of steps, or a busy task beside the ``parked`` ones."""
    for timer in getattr(asyncio.get_running_loop(), "_scheduled", ()):
        context = getattr(timer, "_context", {})
        if not timer.cancelled() and context.get(CURRENT) is attempt and context.get(STEP) is None:
            return True
    state = state_of(attempt)
    tasks = {task for task in (state.steps.root, *state.host.asyncio_tasks(attempt)) if task}
    if not (busy := {task for task in tasks if task not in parked and _is_busy(task)}):
        return False
    # A branch may queue behind a sibling that waits. A lock that only other attempts hold is foreign.
    locks = {lock for task in tasks - busy for lock in _locks_of(task)}
    queued = {waiter for lock in locks for waiter in getattr(lock, "_waiters", None) or ()}
    return any(getattr(task, "_fut_waiter", None) not in queued for task in busy)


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
    calls = ((frame.f_globals.get("__name__"), frame.f_code.co_name) for _, frame in _calls(task))
    return any(module == "asyncio.taskgroups" or (module, name) in _JOINS for module, name in calls)


def _locks_of(task: asyncio.Task[Any]) -> Iterator[object]:
    """Yield the locks and semaphores on the stack of a task. ``async with`` keeps their ``__aexit__`` there."""
    for call in _calls(task):
        for value in gc.get_referents(*call):
            # `isinstance` would evaluate a lazy object of the application.
            owner = value.__self__ if type(value) is MethodType else value
            if issubclass(type(owner), (asyncio.Lock, asyncio.Semaphore)):
                yield owner


def _calls(task: asyncio.Task[Any]) -> Iterator[tuple[object, FrameType]]:
    coroutine: Any = task.get_coro()
    while frame := getattr(coroutine, "cr_frame", None):
        yield coroutine, frame
        coroutine = coroutine.cr_await


def _callbacks(future: object) -> Any:
    return getattr(future, "_callbacks", None) or ()


#: The coroutines in which ``wait`` and ``as_completed`` await other tasks.
_JOINS = {("asyncio.tasks", "_wait"), ("asyncio.tasks", "_wait_for_one")}
