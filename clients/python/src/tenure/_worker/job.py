"""An attempt in a child: the call of its function within the hooks, and its outcome."""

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

from .._calls.hooks import around, around_async
from .._calls.retries import MESSAGE_MAX, message_of, verdict
from .._fork import ending_children
from .._forms.names import names_in
from .._forms.text import sendable
from .._forms.values import dumps
from .._tokens import masked
from ..attempts import CURRENT, Attempt, Fatal, Settling
from ..steps.errors import Suspended, pause_for_input
from ..tasks import TaskFunction
from .messages import Done, Failed, Outcome, Start, Suspension
from .work import Work


@dataclass(eq=False)
class Job:
    """An attempt in this child."""

    start: Start
    attempt: Attempt
    function: TaskFunction[Any, Any] | None
    #: The thread that is in the function, unless that is an ``async`` one.
    thread: int | None = None
    #: The awaited task that the supervisor knows of.
    awaited: str | None = None

    def call(self, loop: Callable[[], asyncio.AbstractEventLoop]) -> Outcome:
        """Run the function in this thread. If a plain decorator hides that it is ``async``, it goes on in the loop."""
        CURRENT.set(self.attempt)
        try:
            output = b""
            with around(self.attempt), self._until_suspended():
                call = self._bound()
                with ending_children():
                    try:
                        self.thread = threading.get_ident()
                        result = call()
                    finally:
                        self.thread = None
                output = output_of(self._await(result, loop()) if inspect.isawaitable(result) else result)
            return self._outcome(output)
        except BaseException as error:
            if self.attempt._steps is not None:
                self.attempt._steps.blame_for(error)
            return self.failed(error)
        finally:
            self._name_shared_threads()

    async def call_async(self) -> Outcome:
        """Run an ``async`` function."""
        CURRENT.set(self.attempt)
        try:
            output = b""
            async with around_async(self.attempt):
                with self._until_suspended():
                    call = self._bound()
                    with ending_children():
                        result = await call()
                    output = output_of(result)
            return self._outcome(output)
        except BaseException as error:
            if self.attempt._steps is not None:
                await self.attempt._steps.blame_for_async(error)
            return self.failed(error)
        finally:
            self._name_shared_threads()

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
        message = message_of(error, is_qualified=self.attempt._qualifies_errors)
        retry, delay_ms = verdict(error, self.function.retry_on if self.function else None)
        return Failed(self.start.fence, message, retry, _trace(error), delay_ms)

    def _until_suspended(self) -> Settling:
        """Return a context manager within the hooks. They get the error of a step, and no error for a suspension."""
        return Settling(self.attempt, absorbs=Suspended)

    def _name_shared_threads(self) -> None:
        """Warn of each thread that has used the attempt and outlives the function, since it may serve other tasks."""
        for thread in Work.of(self.attempt).threads() if self.attempt._users else ():
            if thread.ident in self.attempt._users:
                logging.getLogger("tenure").warning(
                    "the thread %s has acted as %s and outlives it; join it, or make it a daemon if tasks share it",
                    thread.name,
                    self.start.attempt,
                )

    def _bound(self) -> Callable[[], Any]:
        """Return the function with its arguments. If they do not fit, a task with steps or a child pauses."""
        try:
            return self._with_arguments()
        except (Fatal, LookupError) as error:
            pause_for_input(self.attempt, error)
            raise

    def _with_arguments(self) -> Callable[[], Any]:
        if self.function is None:
            raise LookupError(f"the modules of the worker have changed, and have no task `{self.start.kind}`")
        if self.start.may_repeat and self.function._declared.get("at_most_once"):
            text = "%s may run twice: the decorator of `%s` has at_most_once, but the submission has not"
            logging.getLogger("tenure").warning(text, self.start.task, self.start.kind)
        args, kwargs = self.function._arguments(self.start.payload, names_in(self.start.headers or {}, self.start.kind))
        return partial(self.function.function, *args, **kwargs)

    def _await(self, result: Awaitable[Any], loop: asyncio.AbstractEventLoop) -> Any:
        async def call() -> Any:
            async with around_async(self.attempt, only_async=True):
                with self._until_suspended():
                    return await result

        ended: Future[asyncio.Future[Any]] = Future()
        loop.call_soon_threadsafe(self.spawn, call(), ended.set_result)
        return ended.result().result()

    def _outcome(self, output: bytes) -> Done | Suspension:
        effects, ending = self.attempt._seal_effects(), self.attempt._ending
        if isinstance(ending, Suspended):
            pause = None if ending.pause is None else sendable(masked(ending.pause)[:MESSAGE_MAX])
            return Suspension(self.start.fence, "".join(ending.step), pause)  # The name may be a member of an enum.
        if ending is not None:  # A hook or another thread has used a step.
            raise ending
        try:
            return Done(self.start.fence, output, json.loads(json.dumps(effects)) if effects else [])
        except Exception as error:
            raise Fatal(f"the effects cannot be sent: {error}") from error


def output_of(result: Any) -> bytes:
    """Return the output for a result. Raises :class:`Fatal` if the cluster cannot store it."""
    try:
        # An empty output stands for no result, as in Rust.
        output = b"" if result is None else dumps(result).encode()
    except Exception as error:
        raise Fatal(f"the result cannot be sent: {error}") from error
    if len(output) > OUTPUT_MAX:
        raise Fatal(f"the result has {len(output)} bytes, more than the {OUTPUT_MAX} allowed")
    return output


def _trace(error: BaseException) -> str:
    # The first frame is ours.
    frames = error.__traceback__ and (error.__traceback__.tb_next or error.__traceback__)
    trace = masked("".join(traceback.format_exception(type(error), error, frames)))
    if len(trace) > TRACE_MAX:
        trace = f"{trace[: TRACE_MAX // 2]}\n…\n{trace[-TRACE_MAX // 2 :]}"
    return sendable(trace)


#: Maximum size of a result in bytes. A larger one must be stored elsewhere.
OUTPUT_MAX = 1024 * 1024

#: Length of the trace of a failure, above which it is cut.
TRACE_MAX = 64 * 1024
