"""Runs one attempt in an executor of the worker, and turns what its function returns or raises into an outcome.

An *executor* is a process or thread that runs task functions. It sends the outcome to the *supervisor*, which talks to
the cluster. The *hooks* are the context managers that the application has registered to run around each attempt.

``Job.call`` runs an ordinary function, and ``Job.call_async`` an ``async`` one. Both enter the hooks (``around``),
decode the arguments, call the function and encode its result. The outcome is ``Done``, ``Failed``, or a ``Suspension``
if the task must wait or pause.

A step can end the attempt early, for example for a long sleep. It raises an exception, which is also recorded in
``state.ending``, so that it determines the outcome even if the function catches it.

Suppose that a hook wraps each attempt in a database transaction. If the task sleeps or restarts, that is a part of the
function's normal course, so the hook should see no error, and commit. If the task pauses, the function was cut off, so
the hook should see an error, and roll back. Both cases arrive as the exception ``Suspended``. It is therefore absorbed
inside the hooks, and ``raise_cause`` then raises an ordinary error only for a pause. These are the context managers
around the function, from the outermost to the innermost:

1. ``_Pausing`` absorbs the error that its ``raise_cause`` has raised to show the hooks a pause.
2. ``own_flask_context`` keeps attempts from sharing an application context of Flask, and thus a database session.
3. ``around`` enters the hooks.
4. ``_until_suspended`` absorbs the exception ``Suspended``, so that the hooks do not see it.
5. ``ending_children`` makes a process that the function has forked exit, so that it does not report a second result.
"""

from __future__ import annotations

import asyncio
import inspect
import json
import logging
import threading
import traceback
from collections.abc import Awaitable, Callable
from concurrent.futures import Future
from dataclasses import dataclass
from functools import partial
from typing import Any

from .._attempt.context import CURRENT
from .._attempt.state import state_of
from .._base.text import sendable
from .._base.tokens import masked
from .._calls.results import effects_of, output_of, way_out
from .._calls.retries import MESSAGE_MAX, message_of, verdict
from .._fork import ending_children
from .._forms.arguments import is_from_code
from .._submission.hooks import around, around_async
from ..attempts import Attempt, Settling
from ..errors import Fatal, NotJson
from ..steps.errors import Suspended, pause_for_input
from ..tasks import TaskFunction
from .context import own_flask_context
from .messages import Done, Failed, Outcome, Start, Suspension
from .work import Work


@dataclass(eq=False)
class Job:
    """An attempt that runs in this executor. It is unrelated to the jobs of ``tenure.Job``."""

    #: The supervisor's message that has started the attempt.
    start: Start
    attempt: Attempt
    #: ``None`` if the imported modules have no function for the task type.
    function: TaskFunction[Any, Any] | None
    #: The thread that is running the function, unless the function is ``async``.
    thread: int | None = None
    #: The awaited tasks that the supervisor knows of.
    awaited: tuple[str, ...] = ()
    #: True if the attempt may end without waiting for the blocked code of a step.
    may_abandon_steps: bool = False

    def __post_init__(self) -> None:
        #: The attempt's internal state, which the function's steps share with this class.
        self.state = state_of(self.attempt)

    def call(self, loop: Callable[[], asyncio.AbstractEventLoop]) -> Outcome:
        """Run the function in this thread. If a decorator hides that it is ``async``, it continues in the loop."""
        CURRENT.set(self.attempt)
        try:
            output = b""
            with _Pausing(self.attempt) as pausing, own_flask_context(), around(self.attempt):
                with self._until_suspended():
                    call = self._bind_or_pause()
                    with ending_children():
                        try:
                            # This thread is recorded only while it is in the function itself, and not in a hook.
                            self.thread = threading.get_ident()
                            result = call()
                        finally:
                            self.thread = None
                    if inspect.isawaitable(result):
                        result = self._await_in_loop(result, loop())
                    output, self.state.result = output_of(self.attempt, result), result
                pausing.raise_cause()
            return self._outcome(output)
        except BaseException as error:
            if self.state.steps.workflow is not None:
                # Record the steps that have led to the error, so that a replay runs them again.
                self.state.steps.workflow.blame_for(error)
            return self.failed(error)
        finally:
            self._warn_of_shared_threads()

    async def call_async(self) -> Outcome:
        """Run an ``async`` function."""
        CURRENT.set(self.attempt)
        try:
            output = b""
            with _Pausing(self.attempt) as pausing, own_flask_context():
                async with around_async(self.attempt):
                    with self._until_suspended():
                        call = self._bind_or_pause()
                        with ending_children():
                            # This awaits the function, and then the steps that still run beside it.
                            result = await self.state.steps.run_async(call())
                        output, self.state.result = output_of(self.attempt, result), result
                    pausing.raise_cause()
            return self._outcome(output)
        except BaseException as error:
            if self.state.steps.workflow is not None:
                await self.state.steps.workflow.blame_for_async(error)
            return self.failed(error)
        finally:
            self._warn_of_shared_threads()

    def spawn(self, call: Awaitable[Any], on_end: Callable[[asyncio.Future[Any]], None]) -> asyncio.Future[Any]:
        """Run a coroutine in the loop of this thread, until it ends or the attempt is stopped."""
        running = asyncio.ensure_future(call)
        running.add_done_callback(on_end)
        self.attempt.on_stop = partial(running.get_loop().call_soon_threadsafe, running.cancel)
        if self.attempt.stopped.is_set():
            running.cancel()
        return running

    def failed(self, error: BaseException) -> Failed:
        """Return the outcome for an error."""
        message = message_of(error, is_qualified=self.state.qualifies_errors)
        retry, delay_ms = verdict(error, self.function.retry_on if self.function else None)
        return Failed(self.start.fence, message, retry, _trace(error), delay_ms)

    def progress(self) -> dict[str, Any] | None:
        """Return the last progress in a valid form, because a node refuses a whole request with an invalid one."""
        if self.attempt.reported is None:
            return None
        fraction, text = self.attempt.reported
        try:
            part = None if fraction is None else min(1.0, max(0.0, float(fraction)))
        except (TypeError, ValueError):
            part = None
        return {"fraction": part, "text": sendable(str(text)[:MESSAGE_MAX])}

    def ending(self) -> Outcome:
        """Return the outcome of an attempt that a step has ended."""
        ending = self.state.ending.error
        assert ending is not None
        return self._suspension(ending) if isinstance(ending, Suspended) else self.failed(ending)

    def _until_suspended(self) -> Settling:
        """Return a context manager for use inside the hooks.

        If a step has ended the attempt with an error, the block raises that error, whatever the function did. If the
        step has suspended the attempt, the block ends without an error.
        """
        return Settling(self.attempt, absorbs=Suspended)

    def _warn_of_shared_threads(self) -> None:
        """Warn of each thread that has used the attempt and outlives the function, since it may serve other tasks."""
        # `state.users` has the ids of the threads that the attempt has started and that have called `tenure.current`.
        for thread in Work.of(self.attempt).threads() if self.state.users else ():
            if thread.ident in self.state.users:
                logging.getLogger("tenure").warning(
                    "the thread %s has acted as %s and outlives it; join it, or make it a daemon if tasks share it",
                    thread.name,
                    self.start.attempt,
                )

    def _bind_or_pause(self) -> Callable[[], Any]:
        """Return the function with its arguments. If they do not fit, the task may pause until the code is fixed."""
        try:
            return self._with_arguments()
        except (Fatal, LookupError) as error:
            # `pause_for_input` raises `Suspended` if the task pauses, and otherwise returns. It always pauses a
            # workflow. Another task pauses only if it may run again, and one of these holds:
            # * It has paused before. An operator may have replaced its input, and a mistake in that must not end it.
            # * The function is missing, so a deployment can add it.
            # * This package wrote the input for a call of the function, so a worker with matching code may come later.
            may_pause = self.start.was_paused or not self.function or is_from_code(*self.state.assignment.input)
            pause_for_input(self.attempt, error, is_from_code=may_pause)
            raise

    def _with_arguments(self) -> Callable[[], Any]:
        if self.function is None:
            raise LookupError(f"the modules of the worker have changed, and have no task `{self.start.kind}`")
        args, kwargs = self.state.arguments()
        return partial(self.function.function, *args, **kwargs)

    def _await_in_loop(self, result: Awaitable[Any], loop: asyncio.AbstractEventLoop) -> Any:
        """Await what an ordinary function has returned, inside the ``async`` hooks, and block until it is done."""

        async def call() -> Any:
            with _Pausing(self.attempt) as pausing:
                async with around_async(self.attempt, only_async=True):
                    with self._until_suspended():
                        self.state.result = await self.state.steps.run_async(result)
                    pausing.raise_cause()
            return self.state.result

        ended: Future[asyncio.Future[Any]] = Future()
        loop.call_soon_threadsafe(self.spawn, call(), ended.set_result)
        # The first `result` blocks until the asyncio task has ended, and the second returns its value or raises its
        # error.
        return ended.result().result()

    def _outcome(self, output: bytes) -> Outcome:
        """Return the outcome of a function that has returned. If a step has ended the attempt, that prevails."""
        state = self.state
        # The effects may be impossible to send, which the block can turn into a pause. If the attempt is suspended, for
        # this or an earlier reason, `state.ending` has that error, and `done` is not used.
        with self._until_suspended():
            done = Done(self.start.fence, output, effects_of(self.attempt), state.steps.are_stored)
        return done if state.ending.error is None else self.ending()

    def _suspension(self, ending: Suspended) -> Suspension:
        """Return the message that tells the supervisor why the task waits, pauses or restarts."""
        # A restart carries the attempt's effects. If they cannot be sent, the task pauses with advice for the operator.
        try:
            restart = ending.restart and {**ending.restart, "effects": effects_of(self.attempt)}
        except Fatal as error:
            return self._suspension(Suspended("", f"{error}; {way_out(self.start.task)}"))
        pause = None if ending.pause is None else sendable(masked(ending.pause)[:MESSAGE_MAX])
        details = {
            "also": ending.also,
            "needs_resume": ending.needs_resume,
            "progress": self.progress(),
            "restart": restart,
        }
        # The name of a step may be a member of an enum, which a message to the supervisor cannot carry. The round trip
        # through JSON, and `join` below, turn such names into plain strings.
        plain = json.loads(json.dumps({name: value for name, value in details.items() if value}))
        return Suspension(self.start.fence, "".join(ending.step), pause, plain)


class _Pausing:
    """A context manager around the hooks, which shows them a pause as an error and then absorbs that error.

    The pause also prevails over an error that a hook raises in its place, because a failure could undo the steps.
    """

    __slots__ = ("_attempt", "_raised")

    def __init__(self, attempt: Attempt) -> None:
        self._attempt = attempt
        self._raised: Exception | None = None

    def __enter__(self) -> _Pausing:
        return self

    def raise_cause(self) -> None:
        """Raise the error that has caused the pause, if the task pauses. Call this inside the hooks."""
        ending = state_of(self._attempt).ending.error
        if isinstance(ending, Suspended) and ending.pause is not None:
            # `Suspended` itself would bypass a hook that rolls back in `except Exception`.
            self._raised = ending.__cause__ if isinstance(ending.__cause__, Exception) else RuntimeError(str(ending))
            raise self._raised

    def __exit__(self, _: object, error: BaseException | None, __: object) -> bool:
        if self._raised is None:
            return False
        if error is not None and error is not self._raised:
            self._attempt.log(f"a hook has failed while the task pauses: {_trace(error).rstrip()}")
        return True


def _trace(error: BaseException) -> str:
    """Return the traceback of an error for the task's log, with tokens masked and a limited length."""
    if isinstance(error, NotJson):
        return ""
    # The first frame is ours.
    frames = error.__traceback__ and (error.__traceback__.tb_next or error.__traceback__)
    trace = masked("".join(traceback.format_exception(type(error), error, frames)))
    if len(trace) > TRACE_MAX:
        trace = f"{trace[: TRACE_MAX // 2]}\n…\n{trace[-TRACE_MAX // 2 :]}"
    return sendable(trace)


#: Maximum length of the traceback of a failure. The middle of a longer one is cut out.
TRACE_MAX = 64 * 1024
