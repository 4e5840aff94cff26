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
from .._calls.retries import verdict
from .._fork import ending_children
from .._forms.text import sendable
from .._forms.values import dumps
from .._tokens import masked
from ..attempts import CURRENT, Attempt, Fatal
from ..tasks import TaskFunction
from .messages import Done, Failed, Start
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

    def call(self, loop: Callable[[], asyncio.AbstractEventLoop]) -> Done | Failed:
        """Run the function in this thread. If a plain decorator hides that it is ``async``, it goes on in the loop."""
        CURRENT.set(self.attempt)
        try:
            with around(self.attempt):
                call = self._bound()
                with ending_children():
                    try:
                        self.thread = threading.get_ident()
                        result = call()
                    finally:
                        self.thread = None
                output = output_of(self._await(result, loop()) if inspect.isawaitable(result) else result)
            return self._done(output)
        except BaseException as error:
            return self.failed(error)
        finally:
            self._name_shared_threads()

    async def call_async(self) -> Done | Failed:
        """Run an ``async`` function."""
        CURRENT.set(self.attempt)
        try:
            async with around_async(self.attempt):
                call = self._bound()
                with ending_children():
                    result = await call()
                output = output_of(result)
            return self._done(output)
        except BaseException as error:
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
        if self.attempt._qualifies_errors:
            message = f"{type(error).__module__}.{type(error).__qualname__}: {_text(error)}"
        else:
            message = error.message if isinstance(error, Fatal) else f"{type(error).__name__}: {_text(error)}"
        retry, delay_ms = verdict(error, self.function.retry_on if self.function else None)
        return Failed(self.start.fence, sendable(masked(message)[:MESSAGE_MAX]), retry, _trace(error), delay_ms)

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
        """Return the function with its arguments."""
        if self.function is None:
            raise LookupError(f"the modules of the worker have changed, and have no task `{self.start.kind}`")
        if self.start.may_repeat and self.function._declared.get("at_most_once"):
            text = "%s may run twice: the decorator of `%s` has at_most_once, but the submission has not"
            logging.getLogger("tenure").warning(text, self.start.task, self.start.kind)
        args, kwargs = self.function._arguments(self.start.payload)
        return partial(self.function.function, *args, **kwargs)

    def _await(self, result: Awaitable[Any], loop: asyncio.AbstractEventLoop) -> Any:
        async def call() -> Any:
            async with around_async(self.attempt, only_async=True):
                return await result

        ended: Future[asyncio.Future[Any]] = Future()
        loop.call_soon_threadsafe(self.spawn, call(), ended.set_result)
        return ended.result().result()

    def _done(self, output: bytes) -> Done:
        effects = self.attempt._seal_effects()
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


def _text(error: BaseException) -> str:
    try:
        return str(error)
    except Exception:
        return "its text cannot be shown"


#: Maximum size of a result in bytes. A larger one must be stored elsewhere.
OUTPUT_MAX = 1024 * 1024

#: Length of the reason and of the trace of a failure, above which they are cut.
MESSAGE_MAX = 4096
TRACE_MAX = 64 * 1024
