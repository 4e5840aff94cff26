"""Stops a function that catches the end of its attempt in a loop, in a test without a cluster.

Suppose that a function calls ``run.sleep`` inside ``while True`` and a bare ``except``. It then catches the exception
that should suspend it, and loops for ever. A worker ends the process of such a function. Here it runs in the thread of
the test, and would catch any error that an operation raises. So a trace function (see ``sys.settrace``) raises the
exception at the top of the loop, outside of its ``try``.

The *ending* of an attempt is the suspension or error that ends it. Each operation that the function begins after the
ending is *refused*: it raises that exception again. ``StoppingWorkflow._end`` counts these refusals. After too many,
``_break_loop`` installs ``_trace``, which waits for the loop's next iteration.
"""

from __future__ import annotations

import asyncio
import inspect
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from types import FrameType
from typing import Any

from ..._base.clock import now
from ..workflow import Workflow
from .task import LocalTask


class StoppingWorkflow(Workflow):
    """Breaks the loops of a function that keeps beginning operations after its attempt has ended."""

    _refusals = 0

    def _end(self, error: BaseException) -> None:
        """Count a refusal. The base class calls this with each error that leaves an operation."""
        # `stop_at` is set once the attempt has an ending. It is the time at which a worker would stop the function.
        if (stop_at := self._state.ending.stop_at) is not None:
            self._refusals += 1
            if self._refusals > REFUSALS_MAX or stop_at <= now():
                self._break_loop()
        super()._end(error)

    def _break_loop(self) -> None:
        """Trace the frames of the task's function, so that the next iteration of a loop in them raises the ending."""
        for frame in _frames_of_function():
            frame.f_trace = partial(self._trace, frame.f_lasti)
        previous_trace = sys.gettrace()
        # In an event loop, restore the thread's trace function when the current asyncio task ends.
        if previous_trace is not _trace_nothing and asyncio._get_running_loop() and (task := asyncio.current_task()):
            task.add_done_callback(lambda _: sys.settrace(previous_trace))
        # The trace functions of these frames are called only if the thread has a trace function, too.
        sys.settrace(_trace_nothing)

    def _trace(self, refused_at: int, frame: FrameType, event: str, _: object) -> Any:
        """Raise the ending if the frame has begun another iteration of a loop. Otherwise keep tracing the frame."""
        # An instruction before `refused_at`, where the frame was at the refusal, means that a loop has jumped back.
        if event == "line" and frame.f_lasti < refused_at:
            self.operations.raise_if_ending()
        return frame.f_trace


@contextmanager
def keeping_trace() -> Iterator[None]:
    """Restore the thread's trace function after the block, because a debugger or a coverage tool may need it."""
    previous_trace = sys.gettrace()
    try:
        yield
    finally:
        if sys.gettrace() in (None, _trace_nothing):
            sys.settrace(previous_trace)


def _frames_of_function() -> Iterator[FrameType]:
    """Yield the application's frames on the stack, outwards as far as the task's function or the event loop."""
    frame = inspect.currentframe()
    # `LocalTask._enter` is the method that has called the task's function.
    while frame and frame.f_code is not LocalTask._enter.__code__:
        package = frame.f_globals.get("__name__", "").partition(".")[0]
        if package in ("asyncio", "concurrent"):
            return
        if package != "tenure":
            yield frame
        frame = frame.f_back


def _trace_nothing(*_: object) -> None:
    """Trace no further frame. The trace functions of frames are called only if their thread has one, too."""


#: The number of operations that a function may try after its ending.
REFUSALS_MAX = 10
