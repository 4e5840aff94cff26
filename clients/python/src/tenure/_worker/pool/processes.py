"""The executors of a pool: their starts, replacements and ends.

A Python worker has a supervisor, which talks to the cluster, and a pool of *executors*, the processes or threads that
run the task functions. The pool's :class:`Plan` says how many executors there should be. An executor that *retires*
gets no more attempts, and ends after its last one.

Suppose that each process has one slot, and a function that is not ``async`` waits for the result of another task. The
function lends its slot, but its process can run nothing else: the function **holds** it. So ``replenish`` starts a
further process for the lent slot if no other one is free, and ``tick`` ends it when it has not been needed for a while.

Each process needs memory, so ``Processes.limit`` bounds the number that are busy or held. For a plan with 2 executors:

1. The limit is normally ``Plan.processes_max``: the 2 executors, and 32 further processes.
2. If waiting functions hold all 34, the tasks that they await cannot start here. When the supervisor sees that this
   state lasts, it calls ``grow``, which raises the limit by one. That can be repeated ``GROWTH_MAX`` times.
3. After that, ``grow`` succeeds only if an awaited task would start here with one more process. This reserve has
   ``RESERVE_PER_EXECUTOR`` processes for each of the 2 executors.
4. Once fewer than 34 processes are held, ``tick`` resets the limit to 34.

Besides the executors of the plan, there are two kinds of **extra** processes. If a process crashes while it runs
several tasks, each of them is a *suspect*, and runs next in a **quarantine** process, away from other tasks. The second
kind runs attempts that need their own environment variables.

An executor begins in three stages: ``launch`` creates it, ``admit`` lets it proceed once no earlier executor has its
GPUs, and ``note_ready`` records that it can run tasks. To end it, ``_dismiss_if_done`` sends ``Exit`` and sets a
deadline, at which ``tick`` kills it.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field

from ..._base.clock import now
from ..executors import EXIT_TIME, Executor, Listener
from ..messages import (
    Broken,
    Exit,
    Lease,
)
from .lines import Lines
from .runs import Run


@dataclass(frozen=True)
class Plan:
    """The size of a pool, and the limits of its executors."""

    #: Starts an executor. The arguments are its listener, true if it is meant for one function at a time, and
    #: additional environment variables.
    launch: Callable[[Listener, bool, Mapping[str, str] | None], Executor]
    #: False if the executors are threads, which nothing can end.
    has_processes: bool
    #: The number of executors, and the number of slots of each.
    executors: int
    slots: int
    #: The number of attempts after which an executor retires.
    max_tasks: int | None = None
    #: The use of memory above which an executor retires.
    max_memory: int | None = None
    #: A function that ignores a request to stop is killed with its process. ``stops.py`` postpones that kill by at most
    #: this many seconds, so that the other functions in the process can finish.
    stop_wait: float = 0.0

    @property
    def isolates(self) -> bool:
        """True if a function that is not ``async`` keeps other tasks out of its process."""
        return self.has_processes and self.slots == 1

    @property
    def processes_max(self) -> int:
        """The number of processes that may normally be busy or held. Only ``Processes.grow`` allows more."""
        return self.executors + max(HELD_MAX, HELD_PER_EXECUTOR * self.executors)


@dataclass(eq=False)
class State:
    """The state of an executor."""

    # Its purpose and its attempts.
    #: True if it runs only suspects (see :mod:`.suspects`), and ends with them.
    is_quarantine: bool
    #: Its additional variables. It runs only attempts that have the same.
    env: Mapping[str, str] | None = None
    gpu_ids: frozenset[str] = frozenset()
    #: Its attempts, by fencing token.
    runs: dict[int, Run] = field(default_factory=dict)
    #: The number of these attempts whose slots are lent.
    waiting: int = 0
    #: The fencing tokens of the attempts that hold the process.
    holders: set[int] = field(default_factory=set)
    #: The last lease that it was sent.
    lease: Lease | None = None
    #: The number of attempts that it has got.
    given: int = 0

    # Its life, from its start to its end.
    #: The time at which its start began.
    since: float = field(default_factory=now)
    #: True once ``find_slow_starts`` has reported its start as slow.
    is_slow: bool = False
    #: True once it has started, and can run tasks.
    is_ready: bool = False
    #: True if it gets no more attempts.
    is_retiring: bool = False
    is_killed: bool = False
    #: True if its attempt with GPUs has left programs running.
    has_leftovers: bool = False
    #: The time by which it must have ended, after it was told to.
    exit_at: float | None = None
    #: The last task that the worker handed back to the cluster, because waiting for this executor to start would have
    #: used too much of the attempt's time limit. The cluster queues such a task again, so it may return to this worker.
    expected: str | None = None
    #: The time at which an extra process ends if it is idle.
    spare_until: float = float("inf")
    #: The reason why it cannot start.
    broken: str | None = None
    #: The earliest time of its next ping.
    ping_at: float = 0.0
    #: Its unfinished lines of output.
    lines: Lines = field(default_factory=Lines)

    @property
    def is_extra(self) -> bool:
        """True if it is not one of the executors of the plan."""
        return self.is_quarantine or bool(self.env)

    @property
    def takes_plain(self) -> bool:
        """True if it takes attempts without variables."""
        return not self.is_retiring and not self.env

    @property
    def takes_suspects(self) -> bool:
        """True if it is a quarantine process that is not ending."""
        return self.is_quarantine and self.exit_at is None and not self.is_killed

    @property
    def is_serving(self) -> bool:
        """True if it has started, and takes ordinary attempts."""
        return self.is_ready and self.takes_plain

    @property
    def busy(self) -> int:
        """The number of its attempts that use their slots, and have not lent them."""
        return len(self.runs) - self.waiting


class Processes:
    """Keeps the executors of a plan. The caller holds the lock of the pool.

    This class sets the event ``timers`` when it has a new deadline, so that the caller runs :meth:`tick` in time.
    ``listener`` is passed on to each executor, which reports to it.
    """

    def __init__(self, plan: Plan, listener: Listener, timers: threading.Event) -> None:
        self.states: dict[Executor, State] = {}
        #: The reason why the last start of an executor has failed.
        self.broken: str | None = None
        #: Time in seconds that the last start of an executor has taken.
        self.start_time = 0.0
        self.is_closed = False
        self._plan = plan
        self._listener = listener
        self._timers = timers
        #: The earliest time at which ``replenish`` starts an executor. A failed start postpones it.
        self._next_launch = 0.0
        #: The last time at which no executor was *surplus*: at most ``plan.executors`` were not held by waiting
        #: functions.
        self._needed_at = now()
        #: The number of processes that may be busy or held now.
        self.limit = plan.processes_max

    def serving(self) -> int:
        """Return the number of executors that take attempts."""
        return sum(state.is_serving for state in self.states.values())

    def held(self) -> int:
        """Return the number of executors that waiting functions hold."""
        return sum([bool(state.holders) for state in self.states.values()])

    def grow(self, *, is_needed: bool) -> bool:
        """Raise ``limit`` by one, and start a process if one is missing. Returns false if it is at its maximum.

        The supervisor calls this when waiting functions hold all processes. ``is_needed`` is true if a task that one of
        them awaits would start here with one more process. Only then may the reserve be used, so that functions which
        wait for tasks on other workers cannot use it up.
        """
        reserve = RESERVE_PER_EXECUTOR * self._plan.executors if is_needed else 0
        if self.limit >= self._plan.processes_max + GROWTH_MAX + reserve:
            return False
        self.limit += 1
        self.replenish()
        return True

    def room(self, state: State) -> int:
        """Return the number of attempts that an executor takes before it is full or retires."""
        free = 0 if state.holders else max(0, self._plan.slots - state.busy)
        return min(free, self._plan.max_tasks - state.given) if self._plan.max_tasks else free

    def least_busy(self, is_wanted: Callable[[State], bool]) -> Executor | None:
        """Return the wanted executor with the fewest running attempts. Executors that have started come first."""
        wanted = {executor: state for executor, state in self.states.items() if is_wanted(state)}
        return min(wanted, key=lambda it: (not wanted[it].is_ready, wanted[it].busy, wanted[it].waiting), default=None)

    def launch(
        self, *, is_quarantine: bool = False, env: Mapping[str, str] | None = None, gpu_ids: Iterable[str] = ()
    ) -> Executor | None:
        """Start an executor. Returns ``None`` if the system refuses that."""
        try:
            executor = self._plan.launch(self._listener, is_quarantine or self._plan.slots == 1, env)
        except OSError as error:
            self.pause(str(error))
            return None
        # A quarantine process retires from the start, so that it gets no ordinary attempts.
        self.states[executor] = State(is_quarantine, env, frozenset(gpu_ids), is_retiring=is_quarantine)
        executor.start()
        self.admit()
        return executor

    def admit(self) -> None:
        """Let each new executor begin, unless an earlier executor still has one of its GPUs."""
        taken: set[str] = set()
        for executor, state in self.states.items():
            if not executor.is_admitted and taken.isdisjoint(state.gpu_ids):
                state.since = now()
                executor.admit()
            taken |= state.gpu_ids

    def replenish(self) -> None:
        """Start the executors that the plan lacks, including replacements for retiring and held ones."""
        planned = self._planned_executors()
        usable = [state for state in planned if not state.holders]
        # If no executor is surplus, record the time. `tick` dismisses executors once a surplus has lasted `SPARE_TIME`.
        if len(usable) <= self._plan.executors:
            self._needed_at = now()

        # While a usable executor has a free slot, the next attempt needs no new process, so held executors still count
        # as present. Otherwise only the usable executors count, and the held ones get replacements.
        has_free_slot = any(map(self.room, usable))
        present = planned if has_free_slot else usable
        missing = self._plan.executors - len(present)

        # Held and usable executors both count towards the limit.
        left_below_limit = self.limit - self.held() - len(usable)
        for _ in range(min(missing, left_below_limit)):
            if not self.is_closed and now() >= self._next_launch:
                self.launch()

    def _planned_executors(self) -> list[State]:
        """Return the executors that count towards the plan.

        A retiring executor counts only while all its slots are busy. It cannot refill a free slot, so it then needs a
        replacement.
        """
        states = (state for state in self.states.values() if not state.is_extra)
        return [state for state in states if not state.is_retiring or state.busy >= self._plan.slots]

    def _dismiss_surplus(self) -> None:
        """End the newest idle executors while there are more usable ones than the plan requires."""
        surplus = sum(not state.holders for state in self._planned_executors()) - self._plan.executors
        idle = [pair for pair in reversed(self.states.items()) if pair[1].is_serving and not pair[1].runs]
        for executor, state in idle[: max(0, surplus)]:
            self._dismiss_if_done(executor, state)

    def retire(self, executor: Executor, state: State) -> None:
        state.is_retiring = True
        self._dismiss_if_done(executor, state)
        self.replenish()

    def _dismiss_if_done(self, executor: Executor, state: State) -> None:
        """Tell an executor to exit if none of its functions still runs.

        A ``withheld`` outcome is reported only after the executor has ended. Its function has already returned.
        """
        if state.exit_at is None and all(run.withheld for run in state.runs.values()):
            executor.send(Exit())
            state.is_retiring = True
            state.exit_at = now() + (EXIT_TIME if state.is_ready else 0.0)
            self._timers.set()

    def quarantine_process(self) -> Executor | None:
        """Return a process for a suspect: an idle one, or else a new one.

        With ``QUARANTINE_MAX`` processes, suspects must share one. Each further crash splits them into smaller groups.
        """
        is_full = sum(state.takes_suspects for state in self.states.values()) >= QUARANTINE_MAX
        spare = self.least_busy(lambda state: state.takes_suspects and state.is_ready and not state.runs)
        return spare or (
            self.least_busy(lambda state: state.takes_suspects) if is_full else self.launch(is_quarantine=True)
        )

    def expect_suspects(self, count: int) -> None:
        """Start the processes that so many suspects will need."""
        present = [state for state in self.states.values() if state.takes_suspects]
        missing = min(count - sum(not state.runs for state in present), QUARANTINE_MAX - len(present))
        for _ in range(0 if self.is_closed else missing):
            self.launch(is_quarantine=True)

    def find_slow_starts(self) -> bool:
        """Mark the executors that have been starting for over ``SLOW_START``. Returns true if any is newly marked."""
        starting = (state for state in self.states.values() if not state.is_ready and not state.is_slow)
        slow = [state for state in starting if now() > state.since + SLOW_START]
        for state in slow:
            state.is_slow = True
        return bool(slow)

    def kill(self, executor: Executor) -> None:
        state = self.states[executor]
        state.is_killed = state.is_retiring = True
        executor.kill()

    def note_ready(self, state: State) -> None:
        """Note that an executor has started."""
        self.start_time = now() - state.since
        if state.is_extra:
            state.spare_until = now() + SPARE_TIME
        state.is_ready = True

    def note_broken(self, state: State, message: Broken) -> None:
        """Note that an executor cannot start, and will end."""
        state.broken, state.is_retiring = message.reason, True
        state.exit_at, self._next_launch = now() + EXIT_TIME, now() + EXIT_TIME
        self._timers.set()

    def tick(self) -> None:
        """End the executors whose time has passed, and start those that are missing."""
        for executor, state in self.states.items():
            if state.spare_until <= now():
                self._dismiss_if_done(executor, state)
            if not state.is_killed and state.exit_at is not None and state.exit_at <= now():
                self.kill(executor)
        # Take back what `grow` has added to the limit, once fewer processes are held.
        if self.held() < self._plan.processes_max:
            self.limit = self._plan.processes_max
        self.replenish()
        if now() >= self._needed_at + SPARE_TIME:
            self._dismiss_surplus()

    def close(self) -> None:
        """Let each executor end after its attempts, and start no others."""
        self.is_closed = True
        for executor, state in self.states.items():
            state.is_retiring = True
            self._dismiss_if_done(executor, state)

    def pause(self, reason: str) -> None:
        """Delay the next start of an executor, because one has failed."""
        self.broken, self._next_launch = reason, now() + LAUNCH_PAUSE
        self._timers.set()


#: Number of processes for suspects. Each needs the memory of an executor.
QUARANTINE_MAX = 8

#: Number of further processes for the slots of waiting functions: the larger of a fixed number and a number per
#: executor.
HELD_MAX = 32
HELD_PER_EXECUTOR = 4

#: Number of processes that ``Processes.grow`` may add to ``Plan.processes_max`` without using the reserve.
GROWTH_MAX = 224

#: The reserve of ``Processes.grow`` beyond ``GROWTH_MAX``, in processes for each executor of the plan.
#:
#: The number matches the 32 *depths* that the cluster distinguishes: a top-level task has depth 0, its subtasks have
#: depth 1, and so on. While functions wait at a worker, the cluster gives it at most one task per slot at each depth
#: but the last. So if a task has 1,000 subtasks that also wait, only one per slot holds a process, and the others stay
#: queued. A tree of tasks thus needs one process per slot and depth, however wide it is.
RESERVE_PER_EXECUTOR = 32

#: Time in seconds for which a process that may not be needed is kept. It applies in two cases:
#:
#: * An idle extra process waits this long for an attempt. None may come, because another worker may have got the task.
#: * Surplus executors, which were started to replace held ones, are dismissed once the surplus has lasted this long.
SPARE_TIME = 60.0

#: Time in seconds before the next try, if an executor has not started.
LAUNCH_PAUSE = 1.0

#: Time in seconds after which the worker says that an executor has not started yet.
SLOW_START = 30.0
