"""Suspects: the tasks that may have crashed a process which they shared with other tasks."""

from __future__ import annotations

from ...attempts import begun_attempts
from ..messages import Start


class Suspects:
    """Decides which attempts get processes of their own."""

    def __init__(self, shares_processes: bool) -> None:
        self._shares_processes = shares_processes
        self._tasks: dict[str, bool] = {}

    def note(self, task: str, is_suspect: bool) -> None:
        """Note that the process of a task has died. The task is no suspect if that process could not start."""
        self._tasks[task] = is_suspect
        if len(self._tasks) > SUSPECTS_MAX:
            del self._tasks[next(iter(self._tasks))]

    def __contains__(self, start: Start) -> bool:
        if start.previous is None:
            return False
        # It may have crashed another worker. A single attempt is also handed back when a worker is lost.
        is_repeated = start.previous.get("end") == "not-held" and begun_attempts(start.previous) > 1
        return self._tasks.get(start.task, self._shares_processes and (is_repeated or start.has_crashed))


#: Number of suspects that are remembered.
SUSPECTS_MAX = 8192
