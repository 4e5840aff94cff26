"""Calls a test's workload again and again while faults are injected into its cluster.

The *workload* is a function of the test, and the *schedule* is a random sequence of faults that follows from a seed.
The process ``tenure dev``, which ``Dev`` controls, injects the faults, so they continue even while a call of the
workload blocks. The test's thread calls the workload. A second thread waits for the end of the schedule, and then
interrupts the last call if it hangs. The ``Timeline`` is the log of events that a failed test prints.
"""

from __future__ import annotations

import bisect
import inspect
import itertools
import os
import random
import signal
import sys
import threading
import time
import traceback
import warnings
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Any

from ..errors import TenureError
from .dev import Dev
from .timeline import Timeline


@dataclass(frozen=True)
class InjectedFault:
    """One fault of a schedule, from its injection until the cluster has recovered."""

    #: The name of the fault, such as ``"kill"`` or ``"partition"``.
    fault: str
    #: The numbers of the nodes that it has hit.
    nodes: list[int]
    #: True if it has killed these nodes and their programs, so that they could not finish their requests.
    is_crash: bool
    #: The numbers of the workload's calls that overlap with it.
    calls: range
    #: Its beginning and its end, as :func:`time.time` counts.
    began: float
    ended: float


def run(
    dev: Dev,
    timeline: Timeline,
    workload: Callable[[int], object],
    duration: float,
    seed: int | None,
    faults: Iterable[str],
) -> list[InjectedFault]:
    """Call the workload until the schedule has ended, and return the faults."""
    seed = _seed_from_environment() if seed is None else seed
    command = " ".join(["chaos", f"{round(duration * 1000)}ms", str(seed), *" ".join(faults).split()])
    # The time at which each call of the workload began.
    call_starts: list[float] = []
    schedule_warnings: list[str] = []
    timeline.note(f"to repeat this schedule, set TENURE_SEED={seed}")

    def note(line: dict[str, Any]) -> None:
        timeline.note(f"{line['event']}, at call {max(len(call_starts) - 1, 0)}")
        if line.get("is_warning"):
            schedule_warnings.append(line["event"])

    def stop_if_hung(caller: int) -> None:
        if workload_ended.wait(LAST_CALL):
            return
        has_hung.set()
        timeline.note(f"{_HUNG}; it is at:\n{''.join(traceback.format_stack(sys._current_frames()[caller]))}")
        timeline.print()
        # Stopping the cluster ends a call that waits for a copy of the program under test. Any other call can be
        # interrupted only in the main thread.
        dev.interrupt()
        if not workload_ended.wait(INTERRUPT_AFTER) and caller == threading.main_thread().ident:
            signal.pthread_kill(caller, signal.SIGINT)

    workload_ended, has_hung = threading.Event(), threading.Event()
    # The pool has one thread, so `stop_if_hung` begins only when the schedule has ended.
    with ThreadPoolExecutor(1, thread_name_prefix="tenure-chaos") as thread:
        schedule = thread.submit(dev.order, command, note)
        thread.submit(stop_if_hung, threading.get_ident())
        try:
            for number in itertools.takewhile(lambda _: not schedule.done(), itertools.count()):
                call_starts.append(time.time())
                _check_has_run(workload(number))
        except BaseException:
            # The schedule would continue for a minute, and the test has failed already.
            dev.interrupt()
            if not has_hung.is_set():
                raise
        finally:
            workload_ended.set()
    if has_hung.is_set():
        raise TenureError(_HUNG)
    injected = [_injected(fault, call_starts) for fault in schedule.result()["faults"]]
    # Only a failed test shows its timeline.
    for text in schedule_warnings:
        warnings.warn(text, RuntimeWarning, stacklevel=3)
    return injected


def _check_has_run(result: object) -> None:
    """Raise :class:`TypeError` if a call of the workload has only created a coroutine or a generator."""
    if inspect.iscoroutine(result):
        result.close()
        raise TypeError("the workload has returned a coroutine, which would never run; pass it to asyncio.run()")
    if inspect.isgenerator(result) or inspect.isasyncgen(result):
        raise TypeError("the workload has returned a generator, which would never run; use an ordinary function")


def _seed_from_environment() -> int:
    text = os.environ.get("TENURE_SEED", "").strip()
    if text and not text.isdecimal():
        raise ValueError(f"TENURE_SEED must be a number, not {text!r}")
    # A test may have seeded the global generator.
    return int(text) if text else random.SystemRandom().getrandbits(32)


def _injected(fault: dict[str, Any], call_starts: list[float]) -> InjectedFault:
    began, ended = fault["began_ms"] / 1000, fault["ended_ms"] / 1000
    # From the call that was running when the fault began, to the last call that began before the fault ended.
    calls = range(max(bisect.bisect(call_starts, began) - 1, 0), bisect.bisect(call_starts, ended))
    nodes = [int(name.removeprefix("n")) - 1 for name in fault["nodes"]]
    return InjectedFault(fault["fault"], nodes, fault["is_crash"], calls, began, ended)


#: Time in seconds that the last call of the workload may take after the schedule.
LAST_CALL = 120.0

#: Time in seconds after which a call is interrupted if the end of the cluster has not ended it.
INTERRUPT_AFTER = 10.0

_HUNG = "a call of the workload has not returned two minutes after the last fault"
