"""Inspection of ``asyncio``, which has no public way to tell what is ready to run, or what a task awaits.

Suppose that one branch of a function waits for a signal, while another awaits an HTTP request outside of any step.
Suspending the attempt would cut that request off. So the engine of workflows looks at the event loop to decide whether
the function can still make progress.

Here, *task* and *branch* both mean an asyncio task of the function. A branch is one of these:

* It is *resting* in a step, a wait or a similar operation.
* It *joins* other branches, as ``gather`` does.
* It *queues* at a semaphore, a lock, an event or a queue that a resting branch has in a variable.
* It is *busy* if it awaits anything else, like the HTTP request.

*Foreign* work is a busy branch, or a timer outside of steps. Every timer other than an ``asyncio.sleep`` is taken for a
timeout.

Attempts can share an event loop, so the context variable ``CURRENT`` tells to which attempt a callback belongs.
``STEP`` is set if it belongs to the code of a step. A loop keeps the callbacks (*handles*) that are ready to run in
``_ready``, and its timers in ``_scheduled``. A task keeps the future that it awaits in ``_fut_waiter``.
"""

from __future__ import annotations

import asyncio
import enum
import sys
from collections.abc import Collection, Iterator
from contextvars import Context
from types import FrameType
from typing import Any

from .._attempt.context import CURRENT
from .._attempt.state import state_of
from .._attempt.steps import STEP
from ..attempts import Attempt
from ..steps._coroutines import TURNS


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
        elif _is_timeout(handle):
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
    if not (waiting := [*filter(_awaits_own_work, _other_tasks(attempt, resting))]):
        return False
    variables = {id(value) for task in resting for frame in _frames_of(task) for value in frame.f_locals.values()}
    return any(variables.isdisjoint(map(id, _awaited_primitives(task))) for task in waiting)


def awaits_first(attempt: Attempt, resting: Collection[asyncio.Task[Any]]) -> bool:
    """Return true if a branch awaits the first of several tasks, in ``as_completed`` or ``wait(FIRST_COMPLETED)``."""
    for task in _other_tasks(attempt, resting):
        for frame in _frames_of(task):
            if _name_of(frame) in _JOINS and frame.f_locals.get("return_when") in (None, asyncio.FIRST_COMPLETED):
                return True
    return False


def timeouts_of(attempt: Attempt) -> list[asyncio.TimerHandle]:
    """Return the pending timers of the function that do more than end a sleep."""
    return [timer for timer in _timers_of(attempt) if not _ends_sleep(timer)]


def is_cancelled_at_rest(task: Any) -> bool:
    """Return true if a task has been cancelled, and has not run since."""
    awaited = getattr(task, "_fut_waiter", None)
    return bool(getattr(task, "_must_cancel", False) or (awaited is not None and awaited.cancelled()))


def context_of(task: Any) -> Context:
    """Return the context variables of a task."""
    if hasattr(task, "get_context"):
        context: Context = task.get_context()
        return context
    # Before Python 3.12, only the callback that will wake a waiting task shows its context.
    callbacks = getattr(getattr(task, "_fut_waiter", None), "_callbacks", None) or ()
    return next((context for wake, context in callbacks if getattr(wake, "__self__", None) is task), Context())


def _timers_of(attempt: Attempt) -> Iterator[asyncio.TimerHandle]:
    """Yield the pending timers that the function has set outside of steps."""
    for timer in getattr(asyncio.get_running_loop(), "_scheduled", ()):
        context = getattr(timer, "_context", {})
        if not timer.cancelled() and context.get(CURRENT) is attempt and context.get(STEP) is None:
            yield timer


def _is_timeout(handle: Any) -> bool:
    """Return true if a ready callback is a timeout. ``asyncio.timeout`` sets no timer if its deadline has passed."""
    if isinstance(handle, asyncio.TimerHandle):
        return not _ends_sleep(handle)
    return sys.version_info >= (3, 11) and isinstance(getattr(handle._callback, "__self__", None), asyncio.Timeout)


def _ends_sleep(timer: Any) -> bool:
    """Return true if a timer belongs to ``asyncio.sleep``, which is recognised by the name of its callback."""
    return getattr(timer._callback, "__name__", "") == "_set_result_unless_cancelled"


def _other_tasks(attempt: Attempt, resting: Collection[asyncio.Task[Any]]) -> Iterator[asyncio.Task[Any]]:
    """Yield the unfinished branches that are not ``resting``."""
    state = state_of(attempt)
    for task in {state.steps.root, *state.host.asyncio_tasks(attempt)}:
        # The code of a step may leave a task behind, such as the reader of a connection. That is not a branch.
        if task and task not in resting and not task.done() and context_of(task).get(STEP) is None:
            yield task


def _awaits_own_work(task: asyncio.Task[Any]) -> bool:
    """Return true if a task runs, or awaits anything but other tasks."""
    awaited = getattr(task, "_fut_waiter", None)
    return awaited is None or not (_is_join(awaited) or _is_in_join(task))


def _awaited_primitives(task: asyncio.Task[Any]) -> list[object]:
    """Return the semaphore, lock, event or queue at which a task waits, and those that it is built from."""
    return [
        it.f_locals.get("self") for it in _frames_of(task) if _name_of(it)[0] in ("asyncio.locks", "asyncio.queues")
    ]


def _is_join(future: Any) -> bool:
    """Return true if a future only stands for other tasks: it is a task, or a ``gather`` of such."""
    if children := getattr(future, "_children", ()):
        return all(it.done() or _is_join(it) for it in children)
    return isinstance(future, asyncio.Task)


def _is_in_join(task: asyncio.Task[Any]) -> bool:
    """Return true if a task awaits other tasks in a ``TaskGroup``, in ``wait`` or in ``as_completed``."""
    frames = [*_frames_of(task)]
    # Before Python 3.12, `wait_for` is built like `wait`. Both may also await other futures, such as an executor's.
    waits = ("_wait", "wait_for") if sys.version_info < (3, 12) else ("_wait",)
    if frames and _name_of(frames[-1]) in [("asyncio.tasks", it) for it in waits]:
        variables = frames[-1].f_locals
        return all(it.done() or _is_join(it) for it in variables.get("fs") or [variables["fut"]])
    return any(module == "asyncio.taskgroups" or (module, name) in _JOINS for module, name in map(_name_of, frames))


def _frames_of(task: asyncio.Task[Any]) -> Iterator[FrameType]:
    """Yield the frames of a task's nested coroutines, from the outermost one."""
    coroutine: Any = task.get_coro()
    coroutine = getattr(coroutine, "_coroutine", coroutine)  # The loop of a worker wraps it.
    while frame := getattr(coroutine, "cr_frame", None):
        yield frame
        coroutine = coroutine.cr_await


def _name_of(frame: FrameType) -> tuple[str, str]:
    """Return the module and the function of a frame."""
    return str(frame.f_globals.get("__name__")), frame.f_code.co_name


#: The coroutines in which ``wait`` and ``as_completed`` await other tasks.
_JOINS = {("asyncio.tasks", "_wait"), ("asyncio.tasks", "_wait_for_one")}
