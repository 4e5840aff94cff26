"""Inspection of ``asyncio``, which has no public way to tell what is ready to run, or what a task awaits.

Suppose that one branch of a function waits for a signal, while another awaits an HTTP request outside of any step.
Suspending the attempt would cut that request off. So the engine of workflows reads private attributes of the event loop
to decide whether the function can still make progress.

The public functions answer three questions:

* Is any code of the attempt ready to run (``activity_of``)?
* Does the function have *foreign* work, which is work outside of steps (``has_foreign_work``)? In the example, the
  asyncio task of the HTTP request is *busy*, because it awaits work of its own. The task that waits for the signal is
  ``resting``: it waits in a step or a similar operation. A third task that only *joins* these two, as ``gather`` does,
  is neither. Timers count, too: ``asyncio.sleep``, and all other timers, which are taken for timeouts.
* Which tasks race with each other in an ``as_completed`` or a ``wait`` (``is_racing``, ``rivals_of``)?

In this file, *task* and *branch* both mean an asyncio task of the function. ``state.steps.root`` is the task that runs
the function itself, and ``state.host.asyncio_tasks`` returns the tasks that it has started. Attempts can share an event
loop, so the context variable ``CURRENT`` tells to which attempt a callback belongs. ``STEP`` is set if the callback
belongs to the code of a step.

In ``asyncio``, a *handle* is a scheduled callback. A loop keeps the handles that are ready to run in ``_ready``, and
its timers in ``_scheduled``. A task keeps the future that it awaits in ``_fut_waiter``. Our ``calls_of`` yields the
frames of a task's nested coroutines, and ``callbacks_of`` the callbacks of a future, each with its context.
"""

from __future__ import annotations

import asyncio
import enum
import inspect
import sys
from collections.abc import Collection, Iterable, Iterator
from typing import TYPE_CHECKING, Any

from .._attempt.context import CURRENT
from .._attempt.state import state_of
from .._attempt.steps import STEP
from ..attempts import Attempt
from ..steps._coroutines import TURNS
from .stacks import callbacks_of, calls_of, without_queued

if TYPE_CHECKING:
    from .operations import Operation


class Activity(enum.IntEnum):
    """The part of an attempt that is ready to run. If several are ready, the greatest value counts."""

    NONE = enum.auto()
    STEP = enum.auto()
    FUNCTION = enum.auto()
    #: A timer of the function has fired that does more than end a sleep.
    TIMEOUT = enum.auto()


def activity_of(attempt: Attempt, iteration: int) -> Activity:
    """Return the kind of work that is ready in the event loop.

    If the loop does not expose its queue, the function is assumed to be working for the first ``TURNS`` iterations.
    ``iteration`` counts the iterations of the loop for which the caller has waited.
    """
    ready = getattr(asyncio.get_running_loop(), "_ready", None)
    if ready is None:
        return Activity.FUNCTION if iteration < TURNS else Activity.NONE
    activity = Activity.NONE
    for handle in ready.copy():
        if handle._context.get(CURRENT) is not attempt or handle.cancelled():
            continue
        if handle._context.get(STEP) is not None:
            activity = max(activity, Activity.STEP)
        elif isinstance(handle, asyncio.TimerHandle) and not _ends_sleep(handle):
            return Activity.TIMEOUT
        else:
            activity = Activity.FUNCTION
    return activity


def has_foreign_work(attempt: Attempt, resting: Collection[asyncio.Task[Any]]) -> bool:
    """Return true if the function has any timer outside of steps, or a busy task other than the ``resting`` ones."""
    return any(_timers_of(attempt)) or has_busy_branch(attempt, resting)


def has_busy_branch(attempt: Attempt, resting: Collection[asyncio.Task[Any]]) -> bool:
    """Return true if some task can continue independently of the ``resting`` ones. A timeout does not count."""
    if any(map(_ends_sleep, _timers_of(attempt))):
        return True
    state = state_of(attempt)
    others = {task for task in (state.steps.root, *state.host.asyncio_tasks(attempt)) if task and task not in resting}
    busy = set(filter(_is_busy, others))
    # A task that only queues behind a resting one, for example at a semaphore, cannot continue. `without_queued`
    # removes such tasks from `busy`. It also gets the tasks that are not busy, because they may hold locks, too.
    return bool(busy and without_queued(busy, resting, others - busy))


def timeouts_of(attempt: Attempt) -> list[asyncio.TimerHandle]:
    """Return the pending timers of the function that do more than end a sleep."""
    return [timer for timer in _timers_of(attempt) if not _ends_sleep(timer)]


def limits_foreign_future(attempt: Attempt, timer: Any) -> bool:
    """Return true if a timeout may belong to a future that is not a task, such as one from ``run_in_executor``."""
    callback, state = timer._callback, state_of(attempt)
    # Collect the futures that the timer limits. `as_completed` keeps them in an attribute of its iterator or in a
    # closure, depending on the Python version. `wait` and `wait_for` keep them in local variables.
    futures = [*getattr(getattr(callback, "__self__", None), "_todo", ())]
    if getattr(callback, "__qualname__", "").startswith("as_completed."):
        futures += inspect.getclosurevars(callback).nonlocals.get("todo", ())
    for task in filter(None, (state.steps.root, *state.host.asyncio_tasks(attempt))):
        for _, frame in calls_of(task):
            if frame.f_globals.get("__name__") == "asyncio.tasks" and frame.f_locals.get("timeout_handle") is timer:
                futures += frame.f_locals.get("fs") or [frame.f_locals["fut"]]
    return not all(future.done() or _is_join(future) for future in futures)


def is_cancelled_at_rest(task: Any) -> bool:
    """Return true if a task has been cancelled, and has not run since."""
    awaited = getattr(task, "_fut_waiter", None)
    return bool(getattr(task, "_must_cancel", False) or (awaited is not None and awaited.cancelled()))


def is_racing(task: object) -> bool:
    """Return true if ``as_completed`` or ``wait(FIRST_COMPLETED)`` awaits this task."""
    return any(_is_race_callback(callback) for callback, _ in callbacks_of(task))


def rivals_of(winner: Operation, operations: Iterable[Operation]) -> list[Operation]:
    """Return the operations whose tasks race with the winner's task in an ``as_completed`` or a ``wait``."""
    if not (races := [callback for callback, _ in callbacks_of(winner.task) if _is_race_callback(callback)]):
        return []
    others = (it for it in operations if it is not winner)
    return [it for it in others if any(callback in races for callback, _ in callbacks_of(it.task))]


def _is_race_callback(callback: Any) -> bool:
    """Return true if ``as_completed`` or ``wait(FIRST_COMPLETED)`` has added this callback to a task."""
    owner = getattr(callback, "__qualname__", "").partition(".")[0]
    if owner == "_wait":
        return inspect.getclosurevars(callback).nonlocals.get("return_when") == "FIRST_COMPLETED"
    return owner in ("as_completed", "_AsCompletedIterator")


def _timers_of(attempt: Attempt) -> Iterator[asyncio.TimerHandle]:
    """Yield the pending timers that the function has set outside of steps."""
    for timer in getattr(asyncio.get_running_loop(), "_scheduled", ()):
        context = getattr(timer, "_context", {})
        if not timer.cancelled() and context.get(CURRENT) is attempt and context.get(STEP) is None:
            yield timer


def _ends_sleep(timer: Any) -> bool:
    """Return true if a timer belongs to ``asyncio.sleep``, which is recognised by the name of its callback."""
    return getattr(timer._callback, "__name__", "") == "_set_result_unless_cancelled"


def _is_busy(task: asyncio.Task[Any]) -> bool:
    """Return true if a task runs or awaits work of its own, rather than only other tasks."""
    awaited = getattr(task, "_fut_waiter", None)
    # The code of a step may leave a task behind, such as the reader of a connection. That is not the function's work.
    # Such a task has `STEP` set in the context of the callback that will wake it.
    if task.done() or any(context.get(STEP) for _, context in callbacks_of(awaited)):
        return False
    return awaited is None or not (_is_join(awaited) or _is_in_join(task))


def _is_join(future: Any) -> bool:
    """Return true if a future only stands for other tasks: it is a task, a ``shield`` or a ``gather`` of such."""
    if children := getattr(future, "_children", ()):
        return all(it.done() or _is_join(it) for it in children)
    is_shield = any(getattr(it, "__qualname__", "").startswith("shield.") for it, _ in callbacks_of(future))
    return is_shield or isinstance(future, asyncio.Task)


def _is_in_join(task: asyncio.Task[Any]) -> bool:
    """Return true if a task awaits other tasks in a ``TaskGroup``, in ``wait`` or in ``as_completed``."""
    calls = [(frame.f_globals.get("__name__"), frame.f_code.co_name) for _, frame in calls_of(task)]
    if sys.version_info < (3, 12) and calls[-1:] == [("asyncio.tasks", "wait_for")]:  # It awaits another task.
        return True
    return any(module == "asyncio.taskgroups" or (module, name) in _JOINS for module, name in calls)


#: The coroutines in which ``wait`` and ``as_completed`` await other tasks.
_JOINS = {("asyncio.tasks", "_wait"), ("asyncio.tasks", "_wait_for_one")}
