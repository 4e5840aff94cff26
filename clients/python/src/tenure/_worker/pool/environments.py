"""The extra processes for attempts with their own environment variables, such as ``CUDA_VISIBLE_DEVICES``.

A worker normally runs attempts in a fixed set of executor processes. An attempt that was granted GPU 1, for example,
needs a process that sees only that GPU, so the pool starts an *extra* process for it. To *retire* a process means that
it gets no further attempts.

Libraries read these variables when they are loaded, and keep a GPU until their process ends. So a process has the same
variables for its whole life, and imports the application only after the earlier processes with its GPUs have ended.

An idle extra process keeps its memory, which the worker's offered resources do not account for. If an attempt with GPUs
leaves a program running, its process is replaced, and the attempt lasts until that program has ended.
"""

from __future__ import annotations

from ..executors import Executor
from ..messages import Start
from .processes import Plan, Processes, State


class Environments:
    """Chooses the process for such an attempt. The caller holds the lock of the pool."""

    def __init__(self, plan: Plan, processes: Processes) -> None:
        self._processes = processes
        # The plan configures the pool: ``executors`` is its usual number of processes, each with ``slots`` slots.
        self._limit = max(plan.executors, min(plan.executors * plan.slots, EXTRA_PROCESSES_MAX))

    def executor_for(self, start: Start, *, is_suspect: bool) -> Executor | None:
        """Return a process with the variables of an attempt. It is a new one if none has a free slot.

        An attempt that has GPUs or is suspected of killing its process gets a process that runs nothing else.
        Returns ``None`` if a new process cannot be started.
        """
        needs_idle_process = is_suspect or bool(start.gpu_ids)

        def fits(state: State) -> bool:
            # ``State`` is the pool's record of one process, and ``runs`` holds its current attempts.
            has_room = not state.runs if needs_idle_process else self._processes.room(state) > 0
            return state.env == start.env and not state.is_retiring and has_room

        return self._processes.least_busy(fits) or self._launch(start)

    def _launch(self, start: Start) -> Executor | None:
        """Start a process, after retiring any that have its GPUs, and the longest idle ones beyond the limit."""
        for executor, state in self._usable_extra_processes():
            if not state.gpu_ids.isdisjoint(start.gpu_ids):
                self._processes.retire(executor, state)

        # ``spare_until`` is the time at which an idle process ends, so the one that has been idle longest comes first.
        others = sorted(self._usable_extra_processes(), key=lambda pair: pair[1].spare_until)
        idle = [(executor, state) for executor, state in others if not state.runs]
        excess = max(0, len(others) + 1 - self._limit)  # The new process counts, too.
        for executor, state in idle[:excess]:
            self._processes.retire(executor, state)
        return self._processes.launch(env=start.env, gpu_ids=start.gpu_ids)

    def _usable_extra_processes(self) -> list[tuple[Executor, State]]:
        return [pair for pair in self._processes.states.items() if pair[1].env and not pair[1].is_retiring]


#: Number of extra processes above which a new one replaces an idle one. The limit is at least the plan's number of
#: executors, and at most its total number of slots.
EXTRA_PROCESSES_MAX = 8
