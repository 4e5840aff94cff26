"""The children of a supervisor and their attempts: placement, stops, crashes and renewal.

A function that must stop is asked to, then interrupted, and then ended with its process.

If a process with one attempt dies, that attempt has failed. If it has several, the cause is unknown. They are all
handed back, which is no failure, and their next attempts get processes of their own. There the cause fails alone.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Protocol

from .._clock import now
from .._compat import CRASH, is_crash
from ..errors import TenureError
from .capture import write_all
from .children import EXIT_TIME, Child, Listener
from .messages import (
    Answer,
    Awaited,
    Broken,
    Done,
    Exit,
    Failed,
    Interrupt,
    Lease,
    Memory,
    Message,
    Output,
    Progress,
    Ready,
    Request,
    Start,
    Stop,
    Waiting,
)


@dataclass(frozen=True)
class Plan:
    """The size of a pool, and the limits of its children."""

    #: Starts a child, which is meant for one function at a time or not.
    launch: Callable[[Listener, bool], Child]
    #: False if the children are threads, which nothing can end.
    has_processes: bool
    children: int
    slots: int
    max_tasks: int | None = None
    max_memory: int | None = None


class Owner(Protocol):
    """The receiver of the events of an attempt."""

    def write(self, run: Run, data: bytes) -> None:
        """Take output."""

    def request(self, run: Run, request: Request, answer: Callable[[Answer], None]) -> None:
        """Send a request to the node."""

    def end(self, run: Run, outcome: Done | Failed) -> None:
        """Take the outcome."""

    def hand_back(self, run: Run, why: str) -> None:
        """Take an attempt that has ended through no fault of its own."""


@dataclass(eq=False)
class Run:
    """An attempt in the supervisor."""

    start: Start
    owner: Owner
    since: float = field(default_factory=now)
    progress: Progress | None = None
    is_waiting: bool = False
    #: True if it was stopped for the lack of a lease. Nothing more is said about it.
    is_given_up: bool = False
    #: True if the worker itself has stopped it at its time limit. It fails, whatever the function returns.
    is_late: bool = False
    #: True once the function has ended. Its result may wait for the end of an outage, beyond the time limit.
    has_outcome: bool = False
    #: The oldest task that it waited for at the last heartbeat.
    awaited: str | None = None
    #: The times of the next steps against a function that must stop.
    interrupt_at: float | None = None
    kill_at: float | None = None

    @property
    def is_stopped(self) -> bool:
        return self.kill_at is not None


@dataclass(eq=False)
class _State:
    """The state of a child."""

    #: True if it runs only suspects, and ends with them.
    is_apart: bool
    runs: dict[int, Run] = field(default_factory=dict)
    #: The number of them that wait for other tasks.
    waiting: int = 0
    #: The number of attempts that it has got.
    given: int = 0
    is_ready: bool = False
    #: True if it gets no more attempts.
    is_retiring: bool = False
    is_killed: bool = False
    #: The time by which it must have ended, after it was told to.
    exit_at: float | None = None
    #: The reason why it cannot start.
    broken: str | None = None

    @property
    def busy(self) -> int:
        return len(self.runs) - self.waiting


class Pool:
    """Runs attempts in children. ``changed`` guards its state, and is notified when there may be more room."""

    def __init__(self, plan: Plan, note: Callable[[str], None]) -> None:
        self.changed = threading.Condition()
        self.slots = plan.children * plan.slots
        #: The word of the first child that was ready.
        self.ready: Ready | None = None
        self._plan = plan
        self._note = note
        self._children: dict[Child, _State] = {}
        #: The attempts that must stop, with their children.
        self._stopping: dict[Run, Child] = {}
        #: The tasks that were in a process when it died. False if they cannot have one of their own.
        self._suspects: dict[str, bool] = {}
        self._lease = 0.0
        #: The reason why the last child has not started, and the earliest time for the next one.
        self._broken: str | None = None
        self._next_launch = 0.0
        self._is_open = False
        self._is_closed = False
        self._timers = threading.Event()

    def open(self, is_stopping: threading.Event) -> None:
        """Start the children, and wait until all are ready. Raises an error if one cannot start."""
        threading.Thread(target=self._keep_time, name="tenure-timers", daemon=True).start()
        with self.changed:
            self._replenish()
            while self._broken is None and self.room() < self.slots and not is_stopping.is_set():
                self.changed.wait(0.2)
            if self._broken is not None:
                raise TenureError(f"the worker cannot start: {self._broken}", code="config")
            self._is_open = True

    def close(self) -> None:
        """End the children, and wait for that. Attempts that still run are stopped."""
        with self.changed:
            self._is_closed = True
            for child, state in self._children.items():
                state.is_retiring = True
                self._dismiss_if_done(child, state)
            self.stop(self.runs(), EXIT_TIME)
            self.changed.wait_for(lambda: not self._children)
        self._timers.set()

    # The caller of these methods holds `changed`.

    def runs(self) -> list[Run]:
        """Return the attempts whose functions have not ended."""
        return [run for state in self._children.values() for run in state.runs.values()]

    def room(self) -> int:
        """Return the number of attempts that can begin."""
        states = self._children.values()
        free = sum(max(0, self._plan.slots - one.busy) for one in states if one.is_ready and not one.is_retiring)
        return min(free, self.slots - sum(state.busy for state in states))

    def place(self, run: Run) -> bool:
        """Begin an attempt. Returns false if no process can be started for it."""
        child = self._apart() if self._is_suspect(run.start) else None
        child = child or self._least_busy(lambda state: not state.is_retiring) or self._launch()
        if child is None:
            return False
        state = self._children[child]
        child.send(*([] if state.runs else [Lease(self._lease)]), run.start)
        state.runs[run.start.fence] = run
        state.given += 1
        if state.given == self._plan.max_tasks:
            self._retire(child, state)
        return True

    def renew(self, until: float) -> None:
        """Let functions run until this time."""
        self._lease = until
        for child, state in self._children.items():
            if state.runs:
                child.send(Lease(until))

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

    # ---- children ----

    def hear(self, child: Child, messages: list[Message]) -> None:
        state = self._children[child]
        for message in messages:
            if isinstance(message, Output):
                self._on_output(state, message)
            elif isinstance(message, (Done, Failed)):
                with self.changed:
                    run = self._remove(child, state, message.fence)
                if run is not None:
                    run.owner.end(run, message)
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
            runs = list(state.runs.values())
            if state.broken is not None or not (state.is_ready or state.is_killed):
                self._broken, self._next_launch = state.broken or f"its process {end}", now() + LAUNCH_PAUSE
            for run in runs:
                self._stopping.pop(run, None)
                if len(runs) > 1 or self._plan.slots > 1 or not state.is_ready:
                    self._suspect(run.start.task, state.is_ready)
            self._timers.set()
            self.changed.notify_all()
        for run in runs:
            if run.is_stopped:
                run.owner.end(run, Failed(run.start.fence, "it did not stop, so its process was ended"))
            elif state.is_killed:
                run.owner.hand_back(run, "its process was ended to stop another task")
            elif len(runs) > 1 or not state.is_ready:
                run.owner.hand_back(run, f"the process of {len(runs)} tasks {end}")
            else:
                run.owner.end(run, Failed(run.start.fence, f"{CRASH}{end}"))
        if self._is_open and state.broken is not None:
            for line in f"a process cannot start: {state.broken}".splitlines():
                self._note(line)
        elif self._is_open and not runs and state.exit_at is None and not state.is_killed:
            self._note(f"a process without a task {end}")

    def _on_output(self, state: _State, output: Output) -> None:
        with self.changed:
            is_clear = output.fence == 0 and len(state.runs) == 1
            run = next(iter(state.runs.values())) if is_clear else state.runs.get(output.fence)
        if run is not None:
            run.owner.write(run, output.data)
        if output.stream is not None:
            with suppress(OSError):  # The terminal is gone, or the disk is full.
                write_all(output.stream, output.data)

    def _on_news(self, child: Child, state: _State, message: Message) -> None:
        if isinstance(message, Ready):
            state.is_ready, self.ready = True, self.ready or message
        elif isinstance(message, Broken):
            state.broken, state.is_retiring = message.reason, True
            state.exit_at, self._next_launch = now() + EXIT_TIME, now() + EXIT_TIME
            self._timers.set()
        elif isinstance(message, Memory) and message.size > (self._plan.max_memory or message.size):
            self._retire(child, state)
        elif isinstance(message, Progress) and message.fence in state.runs:
            state.runs[message.fence].progress = message
        elif isinstance(message, Awaited) and message.fence in state.runs:
            state.runs[message.fence].awaited = message.task
        elif isinstance(message, Waiting) and (run := state.runs.get(message.fence)):
            state.waiting += message.is_waiting - run.is_waiting
            run.is_waiting = message.is_waiting
            self._replenish()
        self.changed.notify_all()

    def _remove(self, child: Child, state: _State, fence: int) -> Run | None:
        run = state.runs.pop(fence, None)
        if run is not None:
            state.waiting -= run.is_waiting
            run.awaited = None
            self._stopping.pop(run, None)
            if state.is_retiring:
                self._retire(child, state)
            self.changed.notify_all()
        return run

    def _least_busy(self, is_wanted: Callable[[_State], bool]) -> Child | None:
        wanted = {child: state for child, state in self._children.items() if is_wanted(state)}
        return min(wanted, key=lambda it: (not wanted[it].is_ready, wanted[it].busy, wanted[it].waiting), default=None)

    def _launch(self, *, is_apart: bool = False) -> Child | None:
        try:
            child = self._plan.launch(self, is_apart or self._plan.slots == 1)
        except OSError as error:
            self._broken, self._next_launch = str(error), now() + LAUNCH_PAUSE
            self._timers.set()
            return None
        self._children[child] = _State(is_apart, is_retiring=is_apart)
        child.start()
        return child

    def _replenish(self) -> None:
        """Start the children that are missing. One that retires is replaced as soon as it has a free slot."""
        states = [state for state in self._children.values() if not state.is_apart]
        present = sum(not state.is_retiring or state.busy >= self._plan.slots for state in states)
        for _ in range(self._plan.children - present):
            if not self._is_closed and now() >= self._next_launch:
                self._launch()

    def _retire(self, child: Child, state: _State) -> None:
        state.is_retiring = True
        self._dismiss_if_done(child, state)
        self._replenish()

    def _dismiss_if_done(self, child: Child, state: _State) -> None:
        if not state.runs and state.exit_at is None:
            child.send(Exit())
            state.exit_at = now() + (EXIT_TIME if state.is_ready else 0.0)
            self._timers.set()

    # ---- suspects ----

    def _suspect(self, task: str, is_suspect: bool) -> None:
        self._suspects[task] = is_suspect
        if len(self._suspects) > SUSPECTS_MAX:
            del self._suspects[next(iter(self._suspects))]

    def _is_suspect(self, start: Start) -> bool:
        if not self._plan.has_processes or start.previous is None:
            return False
        # It may have crashed another worker. A single attempt is also handed back when a worker is lost.
        is_repeated = start.previous.get("end") == "not-held" and start.previous.get("number", 0) > 1
        has_crashed = is_crash(start.previous.get("message"))
        return self._suspects.get(start.task, self._plan.slots > 1 and (is_repeated or has_crashed))

    def _apart(self) -> Child | None:
        """Return a process for a suspect. If there are many, they share some, and each crash divides them further."""

        def is_open(state: _State) -> bool:
            return state.is_apart and state.exit_at is None and not state.is_killed

        is_full = sum(map(is_open, self._children.values())) >= APART_MAX
        return self._least_busy(is_open) if is_full else self._launch(is_apart=True)

    # ---- time ----

    def _keep_time(self) -> None:
        while True:
            self._timers.clear()
            with self.changed:
                if self._is_closed and not self._children:
                    return
                abandoned = self._enforce_stops()
                for child, state in self._children.items():
                    if not state.is_killed and state.exit_at is not None and state.exit_at <= now():
                        self._kill(child)
                self._replenish()
                is_exiting = any(state.exit_at is not None for state in self._children.values())
                has_timers = bool(self._stopping) or is_exiting
            for run in abandoned:
                run.owner.end(run, Failed(run.start.fence, "it did not stop, and its thread cannot be ended"))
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
                self._kill(child)
            else:
                self._remove(child, state, run.start.fence)
                abandoned.append(run)
        return abandoned

    def _kill(self, child: Child) -> None:
        state = self._children[child]
        state.is_killed = state.is_retiring = True
        child.kill()


#: Number of processes for suspects. Each needs the memory of a child.
APART_MAX = 8

#: Number of suspects that are remembered.
SUSPECTS_MAX = 8192

#: Time in seconds before the next try, if a child has not started.
LAUNCH_PAUSE = 1.0

#: Time in seconds between two looks at the timers, while there are any.
TICK = 0.05
