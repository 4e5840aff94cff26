"""Tracks the processes that an attempt starts or uses, so that they can be stopped with it.

Suppose that a task runs ``subprocess.run(["ffmpeg", ...])`` and is then cancelled. The worker must find that program.
So ``follow`` wraps three methods of the standard library. Within an attempt, each wrapper gets the attempt and the
original method, and notes the new process or future in the attempt's ``Work``, its list of what it has started.

On Linux, a program that ``subprocess`` starts is *marked* with a variable in its environment. Its descendants inherit
the variable, so all of them can be found. Without that mark, only the program itself is known. Stopping it then
requires ending the whole executor process of the worker in which the attempt runs.
"""

from __future__ import annotations

import inspect
import os
import sys
from concurrent.futures import ProcessPoolExecutor
from itertools import count, takewhile
from multiprocessing.process import BaseProcess
from subprocess import Popen
from typing import Any

from .._processes.marks import has_proc
from ..attempts import STARTED_BY, Attempt
from .threads import Method, wrap
from .work import IS_POOLED, Work


def follow() -> None:
    """Wrap the methods of the standard library that give work to other processes."""
    os.environ[STARTED_BY] = str(os.getpid())
    wrap(Popen, "__init__", _start_program)
    wrap(BaseProcess, "start", _start_process)
    wrap(ProcessPoolExecutor, "submit", _submit)


def helpers() -> set[int]:
    """Return the ids of the processes that ``multiprocessing`` starts once for all attempts. They run no task."""
    tracker = getattr(sys.modules.get("multiprocessing.resource_tracker"), "_resource_tracker", None)
    server = getattr(sys.modules.get("multiprocessing.forkserver"), "_forkserver", None)
    return {pid for pid in (getattr(tracker, "_pid", None), getattr(server, "_forkserver_pid", None)) if pid}


def _start_program(attempt: Attempt, open: Method, program: Popen[Any], /, *args: Any, **kwargs: Any) -> None:
    """Replace ``Popen.__init__``, which is passed as ``open``: start the program with a mark if that is possible."""
    call, work = _POPEN.bind(program, *args, **kwargs), Work.of(attempt)
    given = call.arguments.get("env")
    variables = _process_environment() if given is None else given
    # `STARTED_BY` shows that the environment is derived from this process's. An environment that the application has
    # built from scratch is left as it is. A mark can be found only on a system with `/proc`.
    if STARTED_BY in list(variables) and has_proc():
        call.arguments["env"] = {**variables, **work.mark_program()}
        open(*call.args, **call.kwargs)
    else:
        open(program, *args, **kwargs)
        work.add_unmarked(program.pid)


def _process_environment() -> dict[str, str]:
    """Return the environment of this process, or nothing. ``os.environ`` lacks the changes of C code and ``putenv``."""
    try:
        import ctypes

        table = ctypes.POINTER(ctypes.c_char_p).in_dll(ctypes.pythonapi, "environ")
    except (ImportError, AttributeError, ValueError):
        return {}
    # No Python code runs between the entries, so no thread that holds the interpreter lock can move the table.
    entries = list(takewhile(bool, map(table.__getitem__, count())))
    return {name: value for name, _, value in (os.fsdecode(entry).partition("=") for entry in entries) if name}


def _start_process(attempt: Attempt, start: Method, process: BaseProcess) -> None:
    """Replace ``Process.start``: note the process, unless a pool starts it, because it then serves all attempts."""
    if not IS_POOLED.get():
        Work.of(attempt).add(process)
    start(process)


def _submit(attempt: Attempt, submit: Method, /, *args: Any, **kwargs: Any) -> Any:
    """Replace ``ProcessPoolExecutor.submit``: note the future, but not the processes that the pool starts for it."""
    token = IS_POOLED.set(True)
    try:
        future = submit(*args, **kwargs)
    finally:
        IS_POOLED.reset(token)
    Work.of(attempt).add(future)
    return future


_POPEN = inspect.signature(Popen.__init__)
