"""The hooks of an application: at each submission, around each attempt, and for aborted tasks.

A *hook* here is a Python function that the application registers, for example to pass a trace id from the submitter to
the worker. It is unrelated to the task that the cluster submits after a failure. The four decorators only add the
function to a collection at the end of this file. The package then calls the hooks through ``tell_submitted``,
``tell_aborted``, ``around`` and ``around_async``. The code that builds a submission reads ``SUBMIT_HOOKS`` itself.
"""

from __future__ import annotations

import inspect
import logging
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import (
    AbstractContextManager,
    AsyncExitStack,
    ExitStack,
    asynccontextmanager,
    contextmanager,
    nullcontext,
)
from dataclasses import dataclass
from functools import partial
from typing import Any, Literal, TypeVar

from .._attempt.state import state_of
from ..attempts import Attempt
from ..errors import TaskFailed

#: The way in which a task is submitted. The last two store a task that the cluster submits later, again and again.
Way = Literal["task", "job", "undo", "schedule", "on_failure"]


@dataclass(frozen=True)
class Submission:
    """A task that this process submits: see :func:`on_submit` and :func:`on_submitted`."""

    kind: str
    args: Sequence[Any]
    kwargs: Mapping[str, Any]
    #: Strings that each attempt receives in :attr:`tenure.Attempt.headers`. A hook may change them.
    headers: dict[str, str]
    way: Way


class Followed(dict[str, Any]):
    """The JSON object that submits a task, with the ``Submission`` that the hooks of :func:`on_submitted` get."""

    submission: Submission


SubmitHook = TypeVar("SubmitHook", bound=Callable[[Submission], None])
SubmittedHook = TypeVar("SubmittedHook", bound=Callable[[Submission, str], None])
AbortHook = TypeVar("AbortHook", bound=Callable[[Attempt, TaskFailed], None])
AttemptHook = TypeVar("AttemptHook", bound=Callable[[Attempt], object])


def on_submit(hook: SubmitHook) -> SubmitHook:
    """Mark a function that is called with a :class:`Submission` for each task that this process submits.

    It sees the context variables of the submitting code. If it raises an exception, the task is not submitted.
    """
    _add(SUBMIT_HOOKS, hook, "on_submit")
    return hook


def on_submitted(hook: SubmittedHook) -> SubmittedHook:
    """Mark a function that is called with the :class:`Submission` and the task id once a single task is recorded.

    The task runs regardless, so an exception from this function is only logged.

    A :class:`tenure.Executor` calls the function in the executor's own thread, where it must not wait for a future.
    """
    _add(SUBMITTED_HOOKS, hook, "on_submitted")
    return hook


def on_abort(hook: AbortHook) -> AbortHook:
    """Mark a function that a worker calls when a stop, a crash or a rejected result has ended a task permanently.

    It receives the last :class:`tenure.Attempt` and a :class:`tenure.TaskFailed`. It runs in a separate thread,
    possibly in a different process than the attempt. An exception from it is only logged.
    """
    _add(ABORT_HOOKS, hook, "on_abort")
    return hook


def around_attempt(hook: AttemptHook) -> AttemptHook:
    """Mark a generator that wraps each attempt. It receives the :class:`tenure.Attempt`.

    The task function runs at the ``yield``, in the same thread and context, and its exception is raised there. The hook
    can raise a different exception, but cannot turn a failure into a result. The hook that was registered first is the
    outermost.

    If the task pauses, the error that has caused the pause is raised at the ``yield``, and the hook cannot prevent the
    pause. If the task waits or restarts, the ``yield`` returns normally.

    A function that returns a context manager also works. An ``async`` generator wraps only ``async`` functions.
    """
    if inspect.iscoroutinefunction(hook):
        raise TypeError(f"{hook!r} needs a `yield`, at which the function of the task runs")
    manager: Any = hook
    if inspect.isgeneratorfunction(manager):
        manager = contextmanager(manager)
    elif inspect.isasyncgenfunction(manager):
        manager = asynccontextmanager(manager)
    ATTEMPT_HOOKS[hook] = manager, inspect.isasyncgenfunction(inspect.unwrap(hook))
    return hook


def tell_submitted(new: Mapping[str, Any], id: str) -> None:
    """Call the hooks for a described task that the cluster has recorded."""
    if isinstance(new, Followed):
        _call_logging_errors(SUBMITTED_HOOKS, id, new.submission, id)


def tell_aborted(attempt: Attempt, error: TaskFailed) -> None:
    """Call the hooks of :func:`on_abort`."""
    _call_logging_errors(ABORT_HOOKS, attempt.task, attempt, error)


def around(attempt: Attempt) -> AbstractContextManager[object]:
    """Enter the hooks for a function that runs in this thread, and return the context manager that leaves them."""
    if not ATTEMPT_HOOKS:
        return nullcontext()
    with ExitStack() as stack:
        for manager, is_async in tuple(ATTEMPT_HOOKS.values()):
            if not is_async:
                _enter(stack, manager, attempt)
        return stack.pop_all()


@asynccontextmanager
async def around_async(attempt: Attempt, *, only_async: bool = False) -> AsyncIterator[None]:
    """Surround a coroutine with the hooks.

    ``only_async`` is for a coroutine that a plain function has returned: :func:`around` has already entered the hooks
    that are not ``async``.
    """
    async with AsyncExitStack() as stack:
        for manager, is_async in tuple(ATTEMPT_HOOKS.values()):
            if is_async:
                entered = manager(attempt)
                await entered.__aenter__()
                stack.push_async_exit(partial(_leave_async, entered))
            elif not only_async:
                _enter(stack, manager, attempt)
        try:
            yield
        except (Exception, SystemExit):
            # A hook may ask whether the task will be retried after this error. That takes a request, which a hook that
            # is not `async` cannot await. So fetch the answer before the hooks see the error.
            if ATTEMPT_HOOKS and not attempt.stopped.is_set():
                await state_of(attempt).host.prefetch_retry(attempt)
            raise


def _add(hooks: list[Any], hook: object, name: str) -> None:
    if inspect.iscoroutinefunction(hook) or inspect.isgeneratorfunction(hook) or inspect.isasyncgenfunction(hook):
        raise TypeError(f"`{name}` takes a function without `async` and `yield`, not {hook!r}")
    if hook not in hooks:
        hooks.append(hook)


def _call_logging_errors(hooks: Sequence[Callable[..., None]], task: str, *args: object) -> None:
    for hook in hooks:
        try:
            hook(*args)
        except Exception:
            logging.getLogger("tenure").exception("the hook %r has failed for %s", hook, task)


def _enter(stack: ExitStack | AsyncExitStack, hook: Callable[[Attempt], Any], attempt: Attempt) -> None:
    manager = hook(attempt)
    if not isinstance(manager, AbstractContextManager):
        raise TypeError(f"the hook {hook!r} has no `yield`, and has returned no context manager")
    manager.__enter__()
    stack.push(partial(_leave, manager))


# These two ignore the return value of the context manager, so that it cannot swallow an error.
def _leave(manager: Any, *error: object) -> None:
    manager.__exit__(*error)


async def _leave_async(manager: Any, *error: object) -> None:
    await manager.__aexit__(*error)


SUBMIT_HOOKS: list[Callable[[Submission], None]] = []
SUBMITTED_HOOKS: list[Callable[[Submission, str], None]] = []
ABORT_HOOKS: list[Callable[[Attempt, TaskFailed], None]] = []

#: For each hook, the function that returns its context manager, and true if that is an ``async`` one.
ATTEMPT_HOOKS: dict[Callable[[Attempt], object], tuple[Callable[[Attempt], Any], bool]] = {}
