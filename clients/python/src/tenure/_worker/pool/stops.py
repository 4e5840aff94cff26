"""Stops task functions that must end, for example because their tasks were cancelled.

The worker's pool runs the functions in its *executors*, which are processes or threads. A ``Run`` is the pool's record
of one attempt. With a grace period of 9 seconds, a function is stopped in three stages:

1. Immediately, ``begin`` asks it to stop.
2. After 3 seconds, ``enforce`` raises an exception inside it. The pool calls that method repeatedly.
3. After 9 seconds, the attempt is *late*, and ``enforce`` kills its process.

A thread can be neither interrupted nor killed, so a late attempt in a thread is only given up.

A process may run several attempts, and the kill would also end the others, the late attempt's *neighbours*. So the kill
is postponed while a neighbour is still making progress, for at most ``stop_wait`` seconds. Meanwhile the cluster does
not start the task again, but ``lend_slots`` lets other tasks use the late attempt's slot.

A step's time limit must not depend on neighbours. So if a step has timed out, and only its blocked code is left, the
process is told to abandon that code. The attempt then ends without the kill, and the process takes no more attempts.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from math import inf

from ..._base.clock import now
from ..executors import Executor
from ..messages import Abandon, Interrupt, Ping, Progress, Stop
from .processes import Plan, Processes, State
from .runs import Run


@dataclass
class _Stop:
    """The times of the next stages in stopping one function."""

    executor: Executor
    #: ``None`` once the interrupt was sent, and for a thread.
    interrupt_at: float | None
    #: The end of the grace period. From then on the attempt is late, and its process may be killed.
    late_at: float = inf
    #: The time at which the process is killed even if a neighbour is still making progress.
    kill_deadline: float = inf
    #: The progress message that tells the user why the kill is postponed. ``None`` until it is postponed.
    notice: Progress | None = None
    is_killed: bool = False


class Stops:
    """The attempts that must stop. The caller holds the lock of the pool."""

    def __init__(self, plan: Plan, processes: Processes, retire: Callable[[Executor, State], None]) -> None:
        #: The pool's settings, such as the number of ``executors`` and the ``slots`` of each.
        self._plan = plan
        #: The executors, each with a ``State`` that lists its attempts.
        self._processes = processes
        #: Gives an executor no more attempts.
        self._retire = retire
        self._stops: dict[Run, _Stop] = {}
        #: The last time at which an attempt's executor reported that the attempt is able to run.
        self._alive_at: dict[Run, float] = {}

    def __bool__(self) -> bool:
        """Return true if a stop is still in progress."""
        return any(not stop.is_killed for stop in self._stops.values())

    def begin(self, run: Run, grace: float, may_wait: bool) -> None:
        """Ask a function to stop. A further call can only bring its end forward.

        The interrupt follows after a third of ``grace`` seconds, and the kill after all of them. With ``may_wait``, the
        kill may wait for neighbours for up to ``stop_wait`` further seconds.
        """
        # An executor's attempts are listed by their fencing tokens.
        executor = next(
            (executor for executor, state in self._processes.states.items() if run.start.fence in state.runs), None
        )
        if executor is not None and not run.is_stopped:
            executor.send(Stop(run.start.fence))
            self._stops[run] = _Stop(executor, now() + grace / 3 if self._plan.has_processes else None)
        run.is_stopped = True
        if stop := self._stops.get(run):
            end = now() + grace
            stop.late_at = min(stop.late_at, end)
            stop.kill_deadline = min(stop.kill_deadline, end + (self._plan.stop_wait if may_wait else 0.0))

    def note_alive(self, run: Run) -> None:
        self._alive_at[run] = now()

    def forget(self, run: Run) -> None:
        self._stops.pop(run, None)
        self._alive_at.pop(run, None)

    def kill_by(self, run: Run) -> float:
        """Return the latest time at which the attempt's process is killed, or ``-inf`` if it is not being stopped."""
        return stop.kill_deadline if (stop := self._stops.get(run)) else -inf

    def notice(self, run: Run) -> Progress | None:
        return stop.notice if (stop := self._stops.get(run)) else None

    def enforce(self) -> list[tuple[Run, Executor]]:
        """Carry out the stages that are due. Returns the attempts to give up, since nothing can end their threads."""
        pending = {run: stop for run, stop in self._stops.items() if not stop.is_killed}

        # The second stage raises an exception inside the function.
        for run, stop in pending.items():
            if stop.interrupt_at is not None and stop.interrupt_at <= now():
                stop.interrupt_at = None
                stop.executor.send(Interrupt(run.start.fence))
                # An exception at any place may leave the state of a library broken.
                self._retire(stop.executor, self._processes.states[stop.executor])

        # The third stage concerns the attempts whose grace period has ended.
        late = {run: stop for run, stop in pending.items() if stop.late_at <= now()}
        if not self._plan.has_processes:
            # A thread can only be given up. One with resources still holds them, so it stays unless the pool is closed.
            return [(run, late[run].executor) for run in late if not run.start.resources or self._processes.is_closed]

        # Kill the process of each late attempt, unless a neighbour is worth waiting for. A neighbour is not if it is
        # late itself, or cannot end before a late attempt (`blocked`).
        blocked = self._blocked_by(set(late))
        for run, stop in late.items():
            others = (other for other in self._processes.states[stop.executor].runs.values() if other not in blocked)
            neighbour = next((other for other in others if self._is_responsive(other, stop)), None)
            if neighbour is not None and now() < stop.kill_deadline:
                self._wait_for_neighbour(run, stop, neighbour)
            else:
                stop.is_killed = True
                self._processes.kill(stop.executor)
        return []

    def lend_slots(self) -> bool:
        """Free the slots of attempts that wait for neighbours. Returns true if any slot was freed.

        Such attempts keep their threads and connections, so their number is limited to the pool's number of slots.
        """
        # `is_set_aside` marks the attempts whose slots this method has lent. `is_waiting` is true if an attempt's slot
        # is lent for any reason, and an executor's `waiting` counts such attempts.
        lendable = self._plan.executors * self._plan.slots - sum(run.is_set_aside for run in self._stops)
        postponed = (run for run, stop in self._stops.items() if stop.notice and not stop.is_killed)
        runs = [run for run in postponed if not run.is_waiting][:lendable]
        for run in runs:
            run.is_set_aside = True
            self._processes.states[self._stops[run].executor].waiting += 1
            # The executor takes no more attempts since the interrupt, so the free slot needs a replacement for it.
            self._processes.replenish()
        return bool(runs)

    def _blocked_by(self, late: set[Run]) -> set[Run]:
        """Return the late attempts, and the attempts that cannot end before them.

        These are *parents*: attempts that wait for other tasks.
        """
        if not late:
            return late
        parents = {run for state in self._processes.states.values() for run in state.runs.values() if run.is_parent}
        if sum(not run.is_waiting for run in late) >= self._plan.executors * self._plan.slots:
            # The late attempts fill all slots, so no awaited task can start here.
            return late | parents
        # Add the parents that wait for a late task, then the parents that wait for those, and so on.
        blocked, found = set(late), late
        while tasks := {run.start.task for run in found}:
            found = {run for run in parents - blocked if not tasks.isdisjoint(run.awaited)}
            blocked |= found
        return blocked

    def _wait_for_neighbour(self, run: Run, stop: _Stop, neighbour: Run) -> None:
        """Postpone a kill: tell the user why, and ping the executor to check that its attempts are making progress."""
        text = f"it has not stopped; killing its process must wait for {neighbour.start.attempt}"
        # The first time only: if a step or the worker has already decided the attempt's outcome (`ending`), the
        # executor may abandon the blocked code. An attempt with resources is excluded, because that code would still
        # hold them.
        if stop.notice is None and run.ending is not None and not run.start.resources:
            stop.executor.send(Abandon(run.start.fence))
        if stop.notice is None or stop.notice.text != text:
            stop.notice = Progress(run.start.fence, None, text)
            run.owner.write(run, f"[tenure: {text}]\n".encode())
        state = self._processes.states[stop.executor]
        if state.ping_at <= now():
            state.ping_at = now() + PING_PAUSE
            stop.executor.send(Ping())

    def _is_responsive(self, neighbour: Run, stop: _Stop) -> bool:
        """Return true if a neighbour is still making progress.

        It is not if its function has already ended (``withheld``), or if it has not responded to pings for too long.
        That happens when the interpreter lock or a blocked event loop holds it up.
        """
        # The silence counts from the end of the grace period at the earliest, because the pings begin only then.
        return not neighbour.withheld and now() < max(self._alive_at.get(neighbour, -inf), stop.late_at) + PING_TIMEOUT


#: Times in seconds: between two pings, and without a response until a function counts as stuck.
PING_PAUSE = 1.0
PING_TIMEOUT = 15.0
