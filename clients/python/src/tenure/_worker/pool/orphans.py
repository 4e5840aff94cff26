"""Orphans: attempts whose process has died, and which have not been handed back to the cluster yet.

The cluster grants the next attempt of such a task immediately. If no process were ready for it, that attempt would be
handed back, too. So the worker delays the hand-back until its new processes have started.
"""

from __future__ import annotations

from ..._base.clock import now
from .processes import Processes
from .runs import Run


class Orphans:
    """Keeps such attempts while processes start. The caller holds the lock of the pool."""

    def __init__(self, processes: Processes) -> None:
        self._processes = processes
        #: The reason for each hand-back, and its deadline.
        self._runs: dict[Run, tuple[str, float]] = {}

    def __bool__(self) -> bool:
        return bool(self._runs)

    def add(self, run: Run, why: str) -> None:
        # At its time limit, the attempt would count as a failure.
        limit = run.since + (run.start.timeout or float("inf")) - REPORT_TIME
        self._runs[run] = why, min(now() + WAIT_MAX, limit)

    def take_due(self, is_draining: bool) -> list[tuple[Run, str]]:
        """Remove the attempts that are to be handed back, and return them with the reasons."""
        states = self._processes.states.values()
        is_ready = self._processes.serving() and all(state.is_ready or state.env for state in states)
        due = [run for run, (_, end) in self._runs.items() if is_ready or is_draining or end <= now()]
        return [(run, self._runs.pop(run)[0]) for run in due]


#: Times in seconds: the longest delay of a hand-back, and the part of the time limit that is kept for the report.
WAIT_MAX = 5.0
REPORT_TIME = 1.0
