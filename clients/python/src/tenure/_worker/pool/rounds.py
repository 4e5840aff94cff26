"""Lets one poll refill all single-slot processes when tasks are very short.

A worker may run its tasks in a pool of processes with one slot each. Its main process, the *supervisor*, fetches their
attempts from a node with a request that is called a *poll*.

A poll costs the supervisor and the node more time than such a task. If each process asked for its next task alone, the
processes would take turns at waiting for a poll. So the next poll waits a moment for all attempts of the last poll,
which form a *round*.
"""

from __future__ import annotations

import threading

from ..._base.clock import now
from .runs import Run


class Rounds:
    """The attempts of the last poll that are still running. The caller holds ``lock``, the lock of the pool."""

    def __init__(self, lock: threading.RLock) -> None:
        self._ended = threading.Condition(lock)
        self._runs: set[Run] = set()
        #: True if the last attempt that ended was brief. Waiting for longer attempts would leave processes idle.
        self._are_brief = False

    def begin(self, runs: list[Run]) -> None:
        self._runs = set(runs)

    def note_end(self, run: Run) -> None:
        self._are_brief = now() - run.since < BRIEF
        self._runs.discard(run)
        if not self._runs:
            self._ended.notify()

    def wait(self) -> None:
        """Wait for the end of the round, if that is likely to come very soon. No round is awaited twice."""
        if self._runs and self._are_brief:
            self._ended.wait(BRIEF)
            self._runs = set()


#: Time in seconds up to which an attempt counts as brief, and for which a poll waits at most.
BRIEF = 0.002
