"""Calls a test's workload again and again while faults are injected into its cluster.

The *workload* is a function of the test, and the *schedule* is a random sequence of faults that follows from a seed.
The process ``tenure dev``, which ``Dev`` controls, injects the faults, so they continue even while a call of the
workload blocks. The test's thread calls the workload, and so does one more thread for each further concurrent call.
Another thread waits for the end of the schedule, and then interrupts the calls that hang. The ``Timeline`` is the log
of events that a failed test prints.
"""

from __future__ import annotations

import inspect
import math
import os
import random
import signal
import sys
import threading
import time
import traceback
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Any

from ..errors import TenureError
from . import POLL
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
    #: The workload's calls, from the oldest that was in progress at the injection to the last that began before the
    #: fault was undone. So they include none that a killed copy has served after its restart.
    calls: range
    #: The times of its injection and of the recovery, as :func:`time.time` counts.
    began: float
    ended: float


@dataclass
class _Call:
    began: float
    ended: float = math.inf


def run(
    dev: Dev,
    timeline: Timeline,
    workload: Callable[[int], object],
    concurrency: int,
    duration: float,
    seed: int | None,
    faults: Iterable[str],
) -> tuple[list[InjectedFault], list[str]]:
    """Call the workload until the schedule has ended. Print the report, and return the faults and the situations."""
    seed = _seed_from_environment() if seed is None else seed
    command = " ".join(["chaos", f"{round(duration * 1000)}ms", str(seed), *" ".join(faults).split()])
    calls: list[_Call] = []
    failures: list[BaseException] = []
    report: list[str] = []
    timeline.note(f"to repeat this schedule, set TENURE_SEED={seed}")

    def note(line: dict[str, Any]) -> None:
        if line["is_report"]:
            report.append(line["event"])
        else:
            first, *log = line["event"].split("\n")
            timeline.note("\n".join([f"{first}, at call {max(len(calls) - 1, 0)}", *log]))

    def fail(error: BaseException) -> None:
        # The schedule would continue for minutes, and the test has failed already.
        failures.append(error)
        dev.interrupt()

    def call_repeatedly() -> None:
        try:
            while not schedule.done() and not failures:
                with numbering:
                    number, call = len(calls), _Call(time.time())
                    calls.append(call)
                _check_has_run(workload(number))
                call.ended = time.time()
        except BaseException as error:
            fail(error)

    def stop_if_hung() -> None:
        if workload_ended.wait(LAST_CALL):
            return
        frames = sys._current_frames()
        stacks = ["".join(traceback.format_stack(frames[it.ident])) for it in [own, *others] if it.ident in frames]
        timeline.note(f"{_HUNG}; its threads are at:\n" + "\n".join(stacks))
        timeline.print()
        # Stopping the cluster ends a call that waits for a copy of the program under test. Any other call can be
        # interrupted only in the main thread.
        fail(TenureError(_HUNG))
        if not workload_ended.wait(INTERRUPT_AFTER) and own is threading.main_thread() and own.ident:
            signal.pthread_kill(own.ident, signal.SIGINT)

    numbering, workload_ended, own = threading.Lock(), threading.Event(), threading.current_thread()
    others = [threading.Thread(target=call_repeatedly, daemon=True) for _ in range(concurrency - 1)]
    # The pool has one thread, so `stop_if_hung` begins only when the schedule has ended.
    with ThreadPoolExecutor(1, thread_name_prefix="tenure-chaos") as pool:
        schedule = pool.submit(dev.order, command, note)
        pool.submit(stop_if_hung)
        try:
            for thread in others:
                thread.start()
            call_repeatedly()
            for thread in others:
                while thread.is_alive() and not failures:
                    thread.join(POLL)
        except BaseException as error:
            fail(error)
        finally:
            workload_ended.set()
    if failures:
        raise failures[0]

    reply, injected, counts = schedule.result(), [], []
    for fault in reply["faults"]:
        began, undone, ended = (fault[f"{event}_ms"] / 1000 for event in ("began", "undone", "ended"))
        during = [number for number, call in enumerate(calls) if call.began <= undone and call.ended >= began]
        numbers = range(during[0], during[-1] + 1) if during else range(0)
        nodes = [int(name.removeprefix("n")) - 1 for name in fault["nodes"]]
        injected.append(InjectedFault(fault["fault"], nodes, fault["is_crash"], numbers, began, ended))
        counts.append(f"{len(during):6} calls during: {fault['fault']} {' '.join(fault['nodes'])}")
    print("".join(f"tenure: {line}\n" for line in [*counts, *report]), end="", file=sys.stderr, flush=True)
    return injected, reply["situations"]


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


#: Time in seconds that the last call of the workload may take after the schedule.
LAST_CALL = 120.0

#: Time in seconds after which a call is interrupted if the end of the cluster has not ended it.
INTERRUPT_AFTER = 10.0

_HUNG = "a call of the workload has not returned two minutes after the last fault"
