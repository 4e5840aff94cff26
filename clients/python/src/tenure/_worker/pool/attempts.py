"""The attempts in the children of a supervisor: placement, stops and crashes.

A function that must stop is asked to, then interrupted, and then ended with its process.

If a process with one attempt dies, that attempt has failed. If it has several, the cause is unknown. They are all
handed back, which is no failure, and their next attempts get processes of their own. There the cause fails alone.

The time limit of an attempt runs from its poll. So an attempt with a limit does not wait for the start of a process. It
is handed back, and the pool has no room until that process is ready.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from contextlib import suppress

from ..._clock import now
from ..._compat import CRASH
from ...errors import TenureError
from ..capture import write_all
from ..children import EXIT_TIME, Child
from ..messages import (
    Answer,
    Awaited,
    Broken,
    Done,
    Failed,
    Interrupt,
    Lease,
    Leftovers,
    Memory,
    Message,
    Output,
    Overdue,
    Progress,
    Ready,
    Request,
    Start,
    Stop,
    Suspended,
    Suspension,
    Waiting,
    unpack,
)
from .environments import Environments
from .processes import LAUNCH_PAUSE, SLOW_START, SPARE_TIME, Plan, Processes, State
from .runs import Run
from .suspects import Suspects


class Pool:
    """Runs attempts in children.

    ``changed`` guards its state, and is notified when there may be more room. After the end of an attempt, its owner
    does that, when the node has the report.
    """

    def __init__(self, plan: Plan, note: Callable[[str], None]) -> None:
        self.changed = threading.Condition()
        self.slots = plan.children * plan.slots
        #: The word of the first child that was ready.
        self.ready: Ready | None = None
        #: Called when a new attempt would have to wait for the start of a child.
        self.on_unready: Callable[[], None] = lambda: None
        #: True if attempts waited at the node after the last poll. ``changed`` is then notified when a child is idle.
        self.has_prefetched = False
        self._plan = plan
        self._note = note
        #: The attempts that must stop, with their children.
        self._stopping: dict[Run, Child] = {}
        self._suspects = Suspects(shares_processes=plan.slots > 1)
        self._lease = Lease(0.0)
        self._is_open = False
        self._timers = threading.Event()
        self._processes = Processes(plan, self, self._timers)
        self._environments = Environments(plan, self._processes)
        self._children = self._processes.states

    def open(self, is_stopping: threading.Event) -> None:
        """Start the children, and wait until all are ready. Raises an error if one cannot start."""
        threading.Thread(target=self._keep_time, name="tenure-timers", daemon=True).start()
        with self.changed:
            self._processes.replenish()
            while (
                self._processes.broken is None
                and self._processes.serving() < self._plan.children
                and not is_stopping.is_set()
            ):
                self.changed.wait(0.2)
            if self._processes.broken is not None:
                raise TenureError(f"the worker cannot start: {self._processes.broken}", code="config")
            self._is_open = True

    def close(self) -> None:
        """End the children, and wait for that. Attempts that still run are stopped."""
        with self.changed:
            self._processes.close()
            self.stop(self.runs(), EXIT_TIME)
            for child in self._children:
                child.is_last.set()
            self.changed.wait_for(lambda: not self._children)
        self._timers.set()

    # The caller of these methods holds `changed`.

    def runs(self) -> list[Run]:
        """Return the attempts whose functions have not ended."""
        return [run for state in self._children.values() for run in state.runs.values()]

    def room(self) -> int:
        """Return the number of attempts that can begin."""
        states = self._children.values()
        if any(state.expected and not state.is_ready for state in states):
            return 0
        free = sum(self._processes.room(state) for state in states if state.is_serving)
        return min(free, self.slots - sum(state.busy for state in states))

    def place(self, runs: list[Run]) -> list[Run]:
        """Begin attempts. Returns those that must be handed back, because no process is ready for them."""
        unplaced = [run for run in runs if not self._stage(run)]
        for child in self._children:
            child.send()
        return unplaced

    def _stage(self, run: Run) -> bool:
        is_suspect = self._plan.has_processes and run.start in self._suspects
        child = self._child_for(run.start, is_suspect)
        if child is None:
            return False
        state = self._children[child]
        if not state.is_ready and not self._may_await_process(run.start, child):
            state.expected = run.start.task
            return False
        child.stage(*([] if state.runs else [self._lease]), run.start)
        state.runs[run.start.fence] = run
        state.given += 1
        if state.given == self._plan.max_tasks or (is_suspect and state.env):
            self._retire(child, state)
        return True

    def _child_for(self, start: Start, is_suspect: bool) -> Child | None:
        if start.env and self._plan.has_processes:
            return self._environments.child_for(start, is_suspect=is_suspect)
        child = self._processes.apart() if is_suspect else None
        return child or self._processes.least_busy(lambda state: state.takes_plain) or self._processes.launch()

    def _may_await_process(self, start: Start, child: Child) -> bool:
        # Each attempt may get other GPUs, and so need another process. Its task must not be handed back for ever.
        if start.env and (start.previous or {}).get("end") == "not-held":
            return True
        # The last holder of its GPU may spend that time in the exit handlers of the application.
        wait = self._processes.start_time + (0.0 if child.is_admitted else EXIT_TIME)
        return not (start.may_repeat and 0 < start.timeout * NEGLIGIBLE < wait)

    def renew(self, lease: Lease) -> None:
        """Pass a new lease on to the functions."""
        self._lease = lease
        for child, state in self._children.items():
            if state.runs:
                child.send(lease)

    def stop(self, runs: list[Run], grace: float) -> None:
        """Ask functions to stop, and end them after this many seconds."""
        for run in runs:
            child = next((child for child, state in self._children.items() if run.start.fence in state.runs), None)
            if child is not None and run.kill_at is None:
                child.send(Stop(run.start.fence))
                run.interrupt_at = now() + grace / 3 if self._plan.has_processes else None
                self._stopping[run] = child
            run.kill_at = min(now() + grace, run.kill_at or float("inf"))
            self._timers.set()

    def recall(self, runs: list[Run], why: str, grace: float) -> None:
        """Stop functions, and hand their attempts back when they have ended."""
        for run in runs:
            if not run.is_stopped and not run.withheld:
                run.recalled = why
        self.stop(runs, grace)

    # ---- children ----

    def hear(self, child: Child, messages: list[Message]) -> None:
        state = self._children[child]
        for message in messages:
            if isinstance(message, Output):
                self._on_output(state, message)
            elif isinstance(message, (Done, Failed, Suspension)) and state.has_leftovers:
                with self.changed:
                    state.runs[message.fence].withheld = message
                    self._retire(child, state)
            elif isinstance(message, (Done, Failed, Suspension)):
                with self.changed:
                    run = self._remove(child, state, message.fence)
                if run is not None:
                    run.end(message)
            elif isinstance(message, Request):
                with self.changed:
                    run = state.runs.get(message.fence)
                if run is not None:
                    run.owner.request(run, message, child.send)
                else:
                    child.send(Answer(message.number, {"code": "lost", "detail": "the attempt has ended"}))
            else:
                with self.changed:
                    self._on_news(child, state, message)

    def bury(self, child: Child, end: str) -> None:
        with self.changed:
            state = self._children.pop(child)
            self._processes.admit()
            self._check_readiness()
            runs = list(state.runs.values())
            cannot_start = state.broken is not None or not (state.is_ready or state.is_killed)
            if cannot_start:
                self._processes.pause(state.broken or f"its process {end}")
                if state.expected is not None:
                    self._suspects.note(state.expected, False)
            for run in runs:
                self._stopping.pop(run, None)
                if not run.withheld and (len(runs) > 1 or self._plan.slots > 1 or not state.is_ready):
                    self._suspects.note(run.start.task, state.is_ready)
            self._timers.set()
            self.changed.notify_all()
        for run in runs:
            if run.withheld:
                run.end(run.withheld)
            elif run.is_stopped:
                run.end(Failed(run.start.fence, "it did not stop, so its process was ended"))
            elif state.env and cannot_start:  # The variables may be the cause, so each attempt might end like this.
                cause = (state.broken or f"it {end}").strip().rpartition("\n")[2]
                why = f"the worker cannot start a process with its resources: {cause}"
                run.end(Failed(run.start.fence, why, trace=state.broken or ""))
            elif state.is_killed:
                run.owner.hand_back(run, "its process was ended to stop another task")
            elif len(runs) > 1 or not state.is_ready:
                run.owner.hand_back(run, f"the process of {len(runs)} tasks {end}")
            else:
                run.end(Failed(run.start.fence, f"{CRASH}{end}"))
        if self._is_open and state.broken is not None:
            for line in f"a process cannot start: {state.broken}".splitlines():
                self._note(line)
        elif self._is_open and not runs and state.exit_at is None and not state.is_killed:
            self._note(f"a process without a task {end}")

    def _on_output(self, state: State, output: Output) -> None:
        with self.changed:
            is_clear = output.fence == 0 and len(state.runs) == 1
            run = next(iter(state.runs.values())) if is_clear else state.runs.get(output.fence)
        if run is not None:
            run.owner.write(run, output.data)
        if output.stream is not None:
            with suppress(OSError):  # The terminal is gone, or the disk is full.
                write_all(output.stream, output.data)

    def _on_news(self, child: Child, state: State, message: Message) -> None:
        if isinstance(message, Ready):
            self.ready = self.ready or message
            self._processes.note_ready(state)
        elif isinstance(message, Broken):
            self._processes.note_broken(state, message)
        elif isinstance(message, Leftovers):
            state.has_leftovers = True
        elif isinstance(message, Memory) and message.size > (self._plan.max_memory or message.size):
            self._retire(child, state)
        elif isinstance(message, Progress) and message.fence in state.runs:
            state.runs[message.fence].progress = message
        elif isinstance(message, Awaited) and message.fence in state.runs:
            state.runs[message.fence].awaited = message.task
        elif isinstance(message, Overdue) and (run := state.runs.get(message.fence)) and not run.is_stopped:
            run.ending = unpack(message.outcome)
            self.stop([run], GRACE)
        elif isinstance(message, (Waiting, Suspended)) and (run := state.runs.get(message.fence)):
            state.waiting -= run.is_waiting
            if isinstance(message, Waiting):
                run.is_parent = message.is_waiting
            else:
                run.is_suspended = True
            state.waiting += run.is_waiting
            self._processes.replenish()
        self.changed.notify_all()

    def _remove(self, child: Child, state: State, fence: int) -> Run | None:
        run = state.runs.pop(fence, None)
        if run is not None:
            state.waiting -= run.is_waiting
            run.awaited = None
            self._stopping.pop(run, None)
            if self.has_prefetched and not state.runs:
                self.changed.notify_all()
            if state.env:
                state.spare_until = now() + SPARE_TIME
            if state.is_retiring:
                self._retire(child, state)
        return run

    def _retire(self, child: Child, state: State) -> None:
        self._processes.retire(child, state)
        self._check_readiness()

    def _check_readiness(self) -> None:
        if not self._processes.serving():
            self.on_unready()

    # ---- time ----

    def _keep_time(self) -> None:
        while True:
            self._timers.clear()
            with self.changed:
                if self._processes.is_closed and not self._children:
                    return
                abandoned = self._enforce_stops()
                self._processes.tick()
                is_slow = self._processes.find_slow_starts()
                is_exiting = any(state.exit_at is not None for state in self._children.values())
                has_timers = bool(self._stopping) or is_exiting
            if is_slow:
                self._note(f"a process is still importing its modules or calling its hooks after {SLOW_START:g} s")
            for run in abandoned:
                run.end(Failed(run.start.fence, "it did not stop, and its thread cannot be ended"))
            self._timers.wait(TICK if has_timers else LAUNCH_PAUSE)

    def _enforce_stops(self) -> list[Run]:
        """Take the steps that are due against functions that must stop. Returns the attempts that are given up."""
        abandoned = []
        for run, child in list(self._stopping.items()):
            state = self._children[child]
            if run.interrupt_at is not None and run.interrupt_at <= now():
                run.interrupt_at = None
                child.send(Interrupt(run.start.fence))
                self._retire(child, state)  # An exception at any place may leave the state of a library broken.
            if run.kill_at is None or run.kill_at > now():
                continue
            if self._plan.has_processes:
                del self._stopping[run]
                self._processes.kill(child)
            elif not run.start.resources or self._processes.is_closed:  # Resources are held until the thread ends.
                self._remove(child, state, run.start.fence)
                abandoned.append(run)
        return abandoned


#: Time in seconds from the order to stop a function to the end of its process.
GRACE = 3.0

#: The part of its time limit for which an attempt may wait for the start of a process.
NEGLIGIBLE = 0.01

#: Time in seconds between two looks at the timers, while there are any.
TICK = 0.05
