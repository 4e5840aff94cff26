"""The waits of an attempt for other tasks."""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING

from .._fork import PerProcess
from .host import Host

if TYPE_CHECKING:
    from ..attempts import Wait


class Waits:
    """The waits in progress. While there are any, the host lends the slot of the attempt."""

    __slots__ = ("_lock", "_open")

    def __init__(self, lock: PerProcess[threading.Lock]) -> None:
        self._lock = lock
        self._open: set[Wait] = set()

    def note(self, wait: Wait, host: Host, *, lasts: bool) -> None:
        """Note the beginning or the end of a wait."""
        with self._lock.get():
            was_waiting = bool(self._open)
            if lasts:
                self._open.add(wait)
            else:
                self._open.discard(wait)
            if was_waiting != bool(self._open):
                host.lend(not was_waiting)

    def oldest(self) -> str | None:
        """Return the id of the oldest awaited task."""
        number = min((wait.number for wait in self._open.copy() if wait.number), default=0)
        return f"t{number}" if number else None
