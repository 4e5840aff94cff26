"""Runs functions in a child, as its supervisor tells it to."""

from __future__ import annotations

import asyncio
import inspect
import itertools
import json
import os
import threading
import traceback
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Future
from contextvars import copy_context
from dataclasses import dataclass
from functools import partial
from queue import SimpleQueue
from typing import Any

from .._fork import ending_children, process
from .._forms.arguments import MARK
from .._forms.fields import encoded
from .._forms.text import sendable
from .._forms.values import dumps
from .._tokens import masked
from ..attempts import CURRENT, Attempt, Fatal, Stopped, Wait
from ..errors import TenureError, of_problem
from ..submitted import call_of, describe
from ..tasks import START_HOOKS, TaskFunction
from .loop import LoopThread
from .messages import (
    Answer,
    Awaited,
    Broken,
    Channel,
    Done,
    Exit,
    Failed,
    Lease,
    Message,
    Output,
    Progress,
    Ready,
    Request,
    Start,
    Stop,
    Waiting,
)


@dataclass(eq=False)
class Job:
    """An attempt in this child."""

    start: Start
    attempt: Attempt
    #: The thread that is in the function, unless that is an ``async`` one.
    thread: int | None = None
    #: The awaited task that the supervisor knows of.
    awaited: str | None = None


class Runner:
    """Runs functions in threads and in an event loop.

    The thread that calls :meth:`run` calls the hooks, and is the first choice for each function. So with one slot, a
    function can use signals, and connections that are bound to the thread that has opened them.
    """

    def __init__(self, channel: Channel, functions: Mapping[str, TaskFunction[Any, Any]], async_max: int = 0) -> None:
        self.channel = channel
        self.jobs: dict[int, Job] = {}
        self._functions = functions
        self._process = process()
        self._loop: LoopThread | None = None
        #: The ``async`` functions that wait, each with the wait that lends its slot. The first ``async_max`` have one.
        self._awaiting: dict[Job, Wait | None] = {}
        self._async_max = async_max
        #: The queues of the threads without a job. The last one gets the next job.
        self._idle: list[SimpleQueue[Job | None]] = []
        self._first: SimpleQueue[Job | None] = SimpleQueue()
        self._is_first_idle = True
        self._is_ending = False
        self._numbers = itertools.count()
        self._requests: dict[int, Future[None]] = {}

    def run(self) -> None:
        """Call the hooks, and then run attempts until the supervisor says that none follow."""
        try:
            if self._prepare():
                self.prepared()
                threading.Thread(target=self._listen, name="tenure-orders", daemon=True).start()
                settings = {name: value for name, value in os.environ.items() if name.startswith("TENURE_")}
                self.channel.send(Ready(sorted(map(str, self._functions)), settings))
                self._work(self._first)
        finally:
            if self._loop is not None:
                self._loop.close()

    def prepared(self) -> None:
        """Called after the hooks."""

    def receive(self) -> list[Message] | None:
        """Return the next messages of the supervisor, or ``None`` if it has ended."""
        return self.channel.receive()

    def handle(self, message: Message) -> None:
        """Carry out a message of the supervisor."""
        if isinstance(message, Start):
            self._start(message)
        elif isinstance(message, Stop) and (job := self.jobs.get(message.fence)):
            job.attempt.stop()
        elif isinstance(message, Lease):
            reported = [(fence, job.attempt.reported) for fence, job in self.jobs.copy().items()]
            for fence, now in reported:
                if now is not None:
                    self.channel.send(Progress(fence, *_plain_progress(*now)))
            self._send_awaited()
        elif isinstance(message, Answer) and (request := self._requests.pop(message.number, None)):
            if message.problem is None:
                request.set_result(None)
            else:
                request.set_exception(of_problem(0, message.problem))

    def end(self, outcome: Done | Failed) -> None:
        """Tell the supervisor that a function has ended."""
        self.channel.send(outcome)

    def _send_awaited(self) -> None:
        changes = []
        for fence, job in self.jobs.copy().items():
            if (task := job.attempt._oldest_awaited()) != job.awaited:
                job.awaited = task
                changes.append(Awaited(fence, task))
        if changes:
            self.channel.send(*changes)

    def _prepare(self) -> bool:
        functions = [*START_HOOKS, *(one.function for one in self._functions.values())]
        if any(map(inspect.iscoroutinefunction, functions)):
            self._loop = LoopThread()
        try:
            for hook in START_HOOKS:
                called = hook()
                if self._loop is not None and inspect.iscoroutine(called):
                    asyncio.run_coroutine_threadsafe(called, self._loop.loop).result()
        except Exception:
            self.channel.send(Broken(traceback.format_exc()))
            return False
        return True

    def _listen(self) -> None:
        try:
            while (messages := self.receive()) is not None and not any(isinstance(one, Exit) for one in messages):
                for message in messages:
                    self.handle(message)
        finally:
            self._is_ending = True
            for request in self._requests.copy().values():
                request.set_exception(Stopped())
            for queue in (self._first, *self._idle):
                queue.put(None)

    def _start(self, start: Start) -> None:
        job = self.jobs[start.fence] = Job(start, self._attempt(start))
        function = self._functions.get(start.kind)
        if self._loop is not None and function is not None and inspect.iscoroutinefunction(function.function):
            self._loop.loop.call_soon_threadsafe(self._start_async, job)
        elif self._is_first_idle:
            self._is_first_idle = False
            self._first.put(job)
        elif self._idle:
            self._idle.pop().put(job)
        else:
            queue: SimpleQueue[Job | None] = SimpleQueue()
            queue.put(job)
            threading.Thread(target=self._work, args=(queue,), name="tenure-task", daemon=True).start()

    def _work(self, queue: SimpleQueue[Job | None]) -> None:
        while not self._is_ending and (job := queue.get()) is not None:
            outcome = copy_context().run(self._call, job)
            # The next attempt may come as soon as the supervisor knows of this end.
            if queue is self._first:
                self._is_first_idle = True
            else:
                self._idle.append(queue)
            self._finish(outcome)

    def _call(self, job: Job) -> Done | Failed:
        try:
            call = self._bound(job)
            with ending_children():
                try:
                    job.thread = threading.get_ident()
                    result = call()
                    if inspect.iscoroutine(result):  # A plain decorator hides that the function is `async`.
                        result = asyncio.run(result)
                finally:
                    job.thread = None
            return _done(job.attempt, result)
        except BaseException as error:
            return _failed(job.attempt, error)

    def _start_async(self, job: Job) -> None:
        running = asyncio.ensure_future(self._call_async(job))
        running.add_done_callback(partial(self._finish_async, job))
        if self._async_max:
            # This comes after its first step, so a function that never waits keeps its slot.
            running.get_loop().call_soon(self._note_wait, job, running)
        job.attempt.on_stop = partial(running.get_loop().call_soon_threadsafe, running.cancel)
        if job.attempt.stopped.is_set():
            running.cancel()

    def _note_wait(self, job: Job, running: asyncio.Future[Done | Failed]) -> None:
        if not running.done():
            self._awaiting[job] = None
            self._lend_awaiting()

    def _lend_awaiting(self) -> None:
        for job, wait in list(itertools.islice(self._awaiting.items(), self._async_max)):
            if wait is None:
                self._awaiting[job] = Wait(attempt=job.attempt)

    def _finish_async(self, job: Job, running: asyncio.Future[Done | Failed]) -> None:
        # A coroutine that is cancelled before its first step has no outcome.
        self._finish(_failed(job.attempt, Stopped()) if running.cancelled() else running.result())
        if wait := self._awaiting.pop(job, None):
            job.attempt._waits.discard(wait)  # The pool needs no message about an ended attempt.
            self._lend_awaiting()

    async def _call_async(self, job: Job) -> Done | Failed:
        try:
            call = self._bound(job)
            with ending_children():
                result = await call()
            return _done(job.attempt, result)
        except BaseException as error:
            return _failed(job.attempt, error)

    def _bound(self, job: Job) -> Callable[[], Any]:
        """Return the function with its arguments, and make its attempt the current one."""
        function = self._functions.get(job.start.kind)
        if function is None:
            raise LookupError(f"the modules of the worker have changed, and have no task `{job.start.kind}`")
        CURRENT.set(job.attempt)
        args, kwargs = function._arguments(job.start.payload)
        return partial(function.function, *args, **kwargs)

    def _finish(self, outcome: Done | Failed) -> None:
        self.jobs.pop(outcome.fence, None)
        self.end(outcome)

    def _attempt(self, start: Start) -> Attempt:
        fence = start.fence
        attempt = Attempt(
            task=start.task,
            attempt=start.attempt,
            fence=fence,
            once_key=start.once_key,
            checkpoint=start.checkpoint,
            save=lambda data: self._request(fence, "checkpoint", encoded(data, "checkpoint")),
            previous=start.previous,
            undo=partial(self._undo, fence),
            write=lambda _, line: self._log(fence, line),
        )
        attempt._on_wait = partial(self._lend, fence)
        return attempt

    def _undo(self, fence: int, kind: Any, args: Sequence[Any]) -> None:
        new = describe(call_of(kind, args, {}))
        payload = "" if new["payload_text"] in ("null", f"null{MARK}") else new["payload_text"]
        self._request(fence, "undo", {"kind": str(new["kind"]), "payload": payload})

    def _request(self, fence: int, verb: str, body: dict[str, Any]) -> None:
        if process() != self._process:
            raise TenureError("a forked child cannot use the attempt of its parent process", code="usage")
        number = next(self._numbers)
        request = self._requests[number] = Future()
        if self._is_ending:
            raise Stopped
        self.channel.send(Request(fence, number, verb, body))
        request.result()

    def _log(self, fence: int, line: bytes) -> None:
        if process() == self._process:
            self.channel.send(Output(fence, line, None))
        else:
            print(line.decode(), end="", flush=True)

    def _lend(self, fence: int, is_waiting: bool) -> None:
        if process() == self._process:
            self.channel.send(Waiting(fence, is_waiting))


def _done(attempt: Attempt, result: Any) -> Done:
    try:
        # An empty output stands for no result, as in Rust.
        output = b"" if result is None else dumps(result).encode()
        effects = json.loads(json.dumps(attempt.effects)) if attempt.effects else []
    except Exception as error:
        raise Fatal(f"the result cannot be sent: {error}") from error
    if len(output) > OUTPUT_MAX:
        raise Fatal(f"the result has {len(output)} bytes, more than the {OUTPUT_MAX} allowed")
    return Done(attempt.fence, output, effects)


def _failed(attempt: Attempt, error: BaseException) -> Failed:
    # The first frame is ours.
    frames = error.__traceback__ and (error.__traceback__.tb_next or error.__traceback__)
    trace = masked("".join(traceback.format_exception(type(error), error, frames)))
    if len(trace) > TRACE_MAX:
        trace = f"{trace[: TRACE_MAX // 2]}\n…\n{trace[-TRACE_MAX // 2 :]}"
    message = error.message if isinstance(error, Fatal) else f"{type(error).__name__}: {_text(error)}"
    return Failed(attempt.fence, sendable(masked(message)[:MESSAGE_MAX]), not isinstance(error, Fatal), sendable(trace))


def _text(error: BaseException) -> str:
    try:
        return str(error)
    except Exception:
        return "its text cannot be shown"


def _plain_progress(fraction: Any, text: Any) -> tuple[float | None, str]:
    """Return a progress that a node accepts. It refuses the whole heartbeat otherwise."""
    try:
        part = min(1.0, max(0.0, float(fraction)))
    except (TypeError, ValueError):
        part = None
    return part, sendable(str(text)[:MESSAGE_MAX])


#: Maximum size of a result in bytes. A larger one must be stored elsewhere.
OUTPUT_MAX = 1024 * 1024

#: Length of the reason and of the trace of a failure, above which they are cut.
MESSAGE_MAX = 4096
TRACE_MAX = 64 * 1024
