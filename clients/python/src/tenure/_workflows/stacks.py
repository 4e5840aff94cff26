"""The stacks of suspended asyncio tasks, which show whether a branch queues behind a sibling.

Suppose that one branch holds a semaphore while it waits for a signal, and a second branch waits for that semaphore. The
second branch is not busy: it cannot continue before the first, so the attempt can be suspended.

In general, a branch that waits for a lock, a queue, an event or a future depends on a sibling if that sibling holds the
lock, or has the object *at hand*, which means within a few references of its variables. Any other such wait counts as
work outside of steps: for example, a wait for a semaphore that only other attempts hold.

Here, a *task* or *branch* is an asyncio task of the workflow's function. ``event_loop.py`` sorts the branches into
three groups, and passes them to :func:`without_queued`:

* A *resting* branch is in an operation such as a step or a wait, like the first branch above.
* A *joining* branch only awaits other branches, as ``gather`` does.
* A *waiting* branch awaits anything else, like the second branch above. It is busy unless it queues behind a sibling.

asyncio does not record who holds a lock, or who will set an event. So the other functions infer this from the frames of
the coroutines, and from the references that the garbage collector knows.
"""

from __future__ import annotations

import asyncio
import gc
from collections.abc import Collection, Iterable, Iterator
from types import FrameType, FunctionType, MethodType, ModuleType
from typing import Any


def without_queued(
    waiting: Collection[asyncio.Task[Any]], resting: Iterable[asyncio.Task[Any]], joining: Iterable[asyncio.Task[Any]]
) -> set[asyncio.Task[Any]]:
    """Return the ``waiting`` tasks that do not queue behind a ``resting`` one, directly or through each other.

    A task that is ``joining`` others usually has all shared objects at hand, so only its locks count.
    """
    # For each task that still counts as busy: whether it wants a lock, and the objects that it awaits.
    needs = {task: _awaited_objects(task) for task in waiting}
    # The locks that blocked tasks hold, and the objects that they have at hand, by `id`. Both grow in the loop.
    held = {id(lock) for task in joining for lock in _locks_of(task)}
    at_hand: dict[int, object] = {}
    # Start from the resting tasks. Each iteration finds the tasks that queue behind the ones that were found last.
    blocked = [*resting]
    while blocked and needs:
        held.update(id(lock) for task in blocked for lock in _locks_of(task))
        # The search for nearby objects is needed only if some task awaits something other than a lock.
        if not all(wants_lock for wants_lock, _ in needs.values()):
            _collect_nearby((it for task in blocked for it in _variables_of(task)), at_hand)
        # A task that wants a lock is blocked only by the lock's holder, and not by a task that merely refers to it.
        blocked = [
            task
            for task, (wants_lock, objects) in needs.items()
            if any(id(it) in held or (not wants_lock and id(it) in at_hand) for it in objects)
        ]
        for task in blocked:
            del needs[task]
    return {*needs}


def calls_of(task: asyncio.Task[Any]) -> Iterator[tuple[object, FrameType]]:
    """Yield the coroutines of a task with their frames, from the outermost one."""
    coroutine: Any = task.get_coro()
    coroutine = getattr(coroutine, "_coroutine", coroutine)  # The loop of a worker wraps it.
    while frame := getattr(coroutine, "cr_frame", None):
        yield coroutine, frame
        coroutine = coroutine.cr_await


def callbacks_of(future: object) -> Any:
    """Return the callbacks of a future, each with its context."""
    return getattr(future, "_callbacks", None) or ()


def _awaited_objects(task: asyncio.Task[Any]) -> tuple[bool, list[object]]:
    """Return a pair: true if a task is entering the ``async with`` of a lock, and the objects for which it waits."""
    frames = [frame for _, frame in calls_of(task) if _module_of(frame) in ("asyncio.locks", "asyncio.queues")]
    # `_fut_waiter` is the future that the task awaits. The `self` of each frame is a lock, an event or a queue.
    objects = [getattr(task, "_fut_waiter", None), *(frame.f_locals.get("self") for frame in frames)]
    return any(frame.f_code.co_name == "__aenter__" for frame in frames), [it for it in objects if it is not None]


def _locks_of(task: asyncio.Task[Any]) -> Iterator[object]:
    """Yield the locks and semaphores that a task holds. ``async with`` keeps their ``__aexit__`` on its stack."""
    for coroutine, frame in calls_of(task):
        if _module_of(frame).startswith("asyncio."):
            continue
        # The referents include the interpreter's value stack, which `f_locals` does not show.
        values = gc.get_referents(coroutine, frame)
        for value, following in zip(values, [*values[1:], None]):
            # From Python 3.14 on, the method and its owner are two entries.
            method, owner = (value.__func__, value.__self__) if type(value) is MethodType else (value, following)
            # `isinstance` would evaluate a lazy object of the application.
            is_lock = issubclass(type(owner), (asyncio.Lock, asyncio.Semaphore, asyncio.Condition))
            if is_lock and type(method) is FunctionType and method.__name__ == "__aexit__":
                yield owner


def _variables_of(task: asyncio.Task[Any]) -> Iterator[object]:
    """Yield the callbacks of a task, and the local variables of the application's frames in its stack."""
    yield from (callback for callback, _ in callbacks_of(task))
    for _, frame in calls_of(task):
        if _module_of(frame).partition(".")[0] not in _OPAQUE:
            yield from frame.f_locals.values()


def _collect_nearby(values: Iterable[object], found: dict[int, object]) -> None:
    """Add these values to ``found``, and the objects near them, such as their attributes."""
    for _ in range(DEPTH):
        new = {id(value): value for value in values if id(value) not in found}
        found.update(new)
        values = [part for value in new.values() for part in _parts_of(value)]


def _parts_of(value: Any) -> Iterable[object]:
    """Return the objects to which a value refers. For a function, these are only the variables of its closure."""
    cls = type(value)
    if cls is FunctionType:
        return gc.get_referents(*value.__closure__ or ())
    if issubclass(cls, (type, ModuleType)) or str(cls.__module__).partition(".")[0] in _OPAQUE:
        return ()
    return gc.get_referents(value)


def _module_of(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__"))


#: The number of levels of objects that a task has at hand: a variable, its ``__dict__``, an attribute and its members.
DEPTH = 4

#: The packages whose objects lead to the event loop, and so to everything.
_OPAQUE = ("asyncio", "_asyncio", "_contextvars", "tenure")
