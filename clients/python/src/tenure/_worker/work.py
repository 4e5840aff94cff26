"""The work that an attempt has started beside its function: threads, calls in pools, coroutines and programs.

Suppose that a task's function starts a thread and a subprocess, and the task is then cancelled. Both would keep running
after the function has returned. So a stopped attempt has ended only when this work has ended, too. Until then, the
supervisor (the worker's main process) escalates the stop.

``threads.py``, ``loop.py`` and ``programs.py`` register the work in the attempt's :class:`Work`. There are four sorts:

* A *part* is a thread, a process of ``multiprocessing``, or a future such as an asyncio task. It can be asked whether
  it has ended.
* A *call* is a function that runs for the attempt on a thread of a pool. The thread outlives the call.
* A *marked program* is a subprocess whose environment variable ``STARTED_BY`` names the attempt. Its descendants
  inherit that variable, so a search of ``/proc`` finds them all.
* An *unmarked program* is a subprocess without that variable, because the application has built its environment from
  scratch, or because the system has no ``/proc``. Only its own process id is known.

:meth:`Work.has_ended` tells whether any work is left. The stop uses ``interrupt`` for calls and coroutines,
``end_programs`` for marked programs, and ``abandon_calls`` for calls that are the only work left.
"""

from __future__ import annotations

import asyncio
import os
import signal
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from pathlib import Path
from typing import Any
from weakref import WeakKeyDictionary, WeakSet

from .._fork import PerProcess
from .._processes.marks import process_ids
from ..attempts import STARTED_BY, Attempt
from ..errors import Stopped


class Work:
    """The work of one attempt. Any thread may use it."""

    def __init__(self, fence: int) -> None:
        #: The value of the environment variable ``STARTED_BY`` in the attempt's programs, by which they are found.
        self._mark = f"{os.getpid()}:{fence}"
        self._has_programs = False
        #: The process ids of the unmarked programs.
        self._unmarked: list[int] = []
        #: True if such a program was running when the attempt was interrupted. It may have left descendants, which
        #: only the end of the whole process group is sure to end.
        self._is_untraceable = False
        self._lock = threading.RLock()
        # The threads, processes of ``multiprocessing`` and futures that the attempt has started.
        self._parts: WeakSet[Any] = WeakSet()
        #: The threads of pools that are in a call of the attempt.
        self._calling: set[int] = set()

    @staticmethod
    def of(attempt: Attempt) -> Work:
        """Return the work of an attempt, and create it at the first call."""
        known = _WORK.get()
        return known.get(attempt) or known.setdefault(attempt, Work(attempt.fence))

    def add(self, part: object) -> None:
        """Note a thread, a process of ``multiprocessing``, or a future."""
        with self._lock:
            self._parts.add(part)

    @contextmanager
    def call(self) -> Iterator[None]:
        """Note that this thread works for the attempt during the block."""
        thread = threading.get_ident()
        try:
            self._calling.add(thread)
            yield
        finally:
            with self._lock:
                self._calling.discard(thread)

    def mark_program(self) -> dict[str, str]:
        """Return the variable by which a program and its descendants are found, also after their parents have ended."""
        self._has_programs = True
        return {STARTED_BY: self._mark}

    def add_unmarked(self, pid: int) -> None:
        """Note a program that lacks that variable."""
        with self._lock:
            self._unmarked = [*filter(_exists, self._unmarked), pid]

    def threads(self) -> list[threading.Thread]:
        """Return its threads that are alive."""
        with self._lock:
            return [part for part in self._parts if isinstance(part, threading.Thread) and part.is_alive()]

    def tasks(self) -> list[asyncio.Task[Any]]:
        """Return its asyncio tasks that have not ended."""
        with self._lock:
            return [part for part in self._parts if isinstance(part, asyncio.Task) and not part.done()]

    def has_ended(self) -> bool:
        """Return true if nothing works for the attempt."""
        with self._lock:
            if self._calling:
                return False
        return self._has_no_work_except_calls()

    def abandon_calls(self) -> bool:
        """Abort the calls in thread pools, unless the attempt has other work. Returns true if that was done.

        This lets the attempt end while a call is still blocked outside of Python, where its thread cannot be ended. The
        thread gets the exception ``Abandoned`` as soon as it returns to Python code. If that code swallows the
        exception, the thread is parked permanently, so that it cannot continue the attempt's work.
        """
        calling = self._calling

        class Abandoned(BaseException):
            def __del__(self) -> None:
                # If the exception is dropped while the thread is still in the call, the code has swallowed it.
                if threading.get_ident() in calling:
                    # Nothing sets this event, so the thread blocks forever instead of continuing the attempt's work.
                    threading.Event().wait()

        if not self._has_no_work_except_calls():
            return False
        with self._lock:
            for thread in calling.copy():
                raise_stopped(thread, Abandoned)
        return True

    def _has_no_work_except_calls(self) -> bool:
        with self._lock:
            if any(map(_is_active, self._parts)):
                return False
        return not (self._is_untraceable or any(map(_exists, self._unmarked)) or self.programs())

    def programs(self) -> set[int]:
        """Return the ids of its marked programs, by searching the environments of all processes."""
        if not self._has_programs:
            return set()
        found, entry = set(), f"{STARTED_BY}={self._mark}\0".encode()
        for pid in process_ids():
            with suppress(OSError):
                if entry in Path(f"/proc/{pid}/environ").read_bytes():
                    found.add(pid)
        return found

    def interrupt(self) -> None:
        """Interrupt the calls and cancel the coroutines. A whole thread is left alone, since a library may own it."""
        with self._lock:
            self._is_untraceable = any(map(_exists, self._unmarked))
            for thread in self._calling.copy():
                raise_stopped(thread)
            for task in self.tasks():
                task.get_loop().call_soon_threadsafe(task.cancel)

    def end_programs(self, programs: set[int]) -> None:
        """Ask these programs to end. If one keeps running, kill all programs of the attempt."""
        _send_signal(programs, signal.SIGTERM)
        time.sleep(TERM_TIME)
        left = self.programs()
        if left & programs:
            _send_signal(left, signal.SIGKILL)


def raise_stopped(thread: int, error: type[BaseException] = Stopped) -> None:
    """Raise an exception in a thread, as soon as it runs Python code."""
    with suppress(ImportError, AttributeError):  # Only CPython can do this.
        import ctypes

        ctypes.pythonapi.PyThreadState_SetAsyncExc(ctypes.c_ulong(thread), ctypes.py_object(error))


def _is_active(part: Any) -> bool:
    try:
        return bool(part.is_alive() if hasattr(part, "is_alive") else not part.done())
    except ValueError:  # The process is closed.
        return False


def _exists(pid: int) -> bool:
    with suppress(ProcessLookupError):
        return os.getpgid(pid) >= 0
    return False


def _send_signal(programs: set[int], kind: int) -> None:
    for pid in programs:
        with suppress(OSError):
            os.kill(pid, kind)


#: True while a pool may start its processes and their monitor, which serve all attempts.
IS_POOLED = ContextVar("tenure_is_pooled", default=False)

_WORK: PerProcess[WeakKeyDictionary[Attempt, Work]] = PerProcess(WeakKeyDictionary)

#: Time in seconds from SIGTERM to SIGKILL. It is less than the time after an interrupt at which the supervisor ends the
#: process that runs the attempt.
TERM_TIME = 0.8
