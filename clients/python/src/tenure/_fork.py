"""State that belongs to one process.

The child of a ``fork`` has the sockets of its parent, none of its other threads, and locks that these threads may hold
forever. So it uses none of them, and makes its own.
"""

from __future__ import annotations

import os
import threading
from collections.abc import Callable
from concurrent.futures import Future
from typing import Generic, TypeVar

from .errors import TenureError

T = TypeVar("T")

_forks = 0


def _count_fork() -> None:
    global _forks
    _forks += 1


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_count_fork)


def process() -> tuple[int, int]:
    """Return a value that differs from that of every ancestor of this process.

    The id alone may be used again. The count alone misses servers that fork in C, as uWSGI does.
    """
    return os.getpid(), _forks


class PerProcess(Generic[T]):
    """A value that each process makes for itself. ``make`` may be called twice, so it must start nothing."""

    def __init__(self, make: Callable[[], T]) -> None:
        self._make = make
        # The values of ancestors stay untouched. Even closing a socket could hit another file with the same number.
        self._values = {process(): make()}

    def get(self) -> T:
        """Return the value of this process."""
        own = process()
        return self._values[own] if own in self._values else self._values.setdefault(own, self._make())


class OwnFuture(Future[T]):
    """A future that a thread of this process ends. In a child, waiting for it raises an error instead of hanging."""

    def __init__(self) -> None:
        super().__init__()
        self._process = process()

    def result(self, timeout: float | None = None) -> T:
        self._fail_if_inherited()
        return super().result(timeout)

    def exception(self, timeout: float | None = None) -> BaseException | None:
        self._fail_if_inherited()
        return super().exception(timeout)

    def cancel(self) -> bool:
        return self._process == process() and super().cancel()

    def _fail_if_inherited(self) -> None:
        if self._process != process():
            self._condition = threading.Condition()  # A thread of the parent may have held it.
            if not self.done():
                hint = "wait for it there, or use `Client.submit`, whose tasks every process can wait for"
                raise TenureError("this future belongs to the process before the fork", code="usage", hint=hint)
