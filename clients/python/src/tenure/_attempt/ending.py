"""The early end of an attempt, for example when a step suspends its workflow or exceeds its time limit."""

from __future__ import annotations

import threading

from .._base.clock import now
from .._fork import PerProcess


class Ending:
    """The exception that replaces the outcome of the function, and the time that the function has left."""

    __slots__ = ("_lock", "error", "stop_at")

    def __init__(self, lock: PerProcess[threading.Lock]) -> None:
        self._lock = lock
        self.error: BaseException | None = None
        #: The time, as a value of ``now()``, at which the worker stops the function if it is still running.
        self.stop_at: float | None = None

    def note(self, error: BaseException) -> None:
        """Note the exception with which the attempt ends, unless it has one."""
        with self._lock.get():
            if self.error is None:
                self.error = error

    def stop_within(self, seconds: float) -> None:
        """Limit the time that the function has left, if the attempt is ending."""
        if self.error is not None:
            self.stop_at = min(self.stop_at or float("inf"), now() + seconds)

    def is_overdue(self) -> bool:
        """Return true if the function has used up the time that it had left."""
        return self.stop_at is not None and self.stop_at <= now()
