"""The waits of an attempt for other tasks.

Suppose that a task submits a child and waits for its result, on a worker with one slot. The child could never start. So
each such wait is noted here, and the *host*, the code that runs the attempt, lends the slot to other tasks meanwhile.
An attempt can have several waits at a time, for example in several threads.
"""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING

from .._fork import PerProcess
from .host import Host

if TYPE_CHECKING:
    from ..attempts import Wait


class Waits:
    """The waits in progress. While there are any, the worker lends the attempt's slot to other tasks."""

    __slots__ = ("_lock", "_open")

    def __init__(self, lock: PerProcess[threading.Lock]) -> None:
        self._lock = lock
        self._open: set[Wait] = set()

    def note(self, wait: Wait, host: Host, *, lasts: bool) -> None:
        """Note the beginning of a wait if ``lasts`` is true, and otherwise its end."""
        with self._lock.get():
            was_waiting = bool(self._open)
            if lasts:
                self._open.add(wait)
            else:
                self._open.discard(wait)
            if was_waiting != bool(self._open):
                host.lend(not was_waiting)

    def tasks(self) -> tuple[str, ...]:
        """Return the ids of the awaited tasks, oldest first."""
        # ``number`` is the 42 of ``t42``, or zero for a wait that names no single task.
        numbers = sorted({wait.number for wait in self._open.copy() if wait.number})
        return tuple(f"t{number}" for number in numbers[:TASKS_MAX])


#: Maximum number of awaited tasks that are reported to the worker, about once a second. Later ones are unlikely to have
#: started.
TASKS_MAX = 4096
