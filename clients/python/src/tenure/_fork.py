"""State that belongs to one process.

The child of a ``fork`` has the sockets of its parent, none of its other threads, and locks that these threads may hold
forever. So the child must use none of these, and makes its own. For example, a web server may create a client and then
fork its workers, each of which needs its own connections.
"""

from __future__ import annotations

import os
import threading
import traceback
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from concurrent.futures._base import CANCELLED_AND_NOTIFIED
from contextlib import contextmanager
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
    """Return an identity of this process that differs from the identities of all its ancestors.

    The identity is the process id and the number of forks that led to this process. The id alone is not enough, because
    the id of an ancestor that has exited may be used again. The count alone misses servers that fork in C, as uWSGI
    does.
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


@contextmanager
def ending_children() -> Iterator[None]:
    """Make a process that is forked inside the block exit when it leaves the block.

    Suppose that the function of a task calls ``os.fork``, and returns in both processes. The child would then run on
    in the worker's code and report a second result.
    """
    own, code = process(), 1
    try:
        yield
        code = 0
    except SystemExit as end:
        code = end.code if isinstance(end.code, int) else int(end.code is not None)
        raise
    except BaseException:
        if process() != own:
            traceback.print_exc()
        raise
    finally:
        if process() != own:
            os._exit(code)


class OwnFuture(Future[T]):
    """A future that only its own process can complete. After a fork, the child's copy fails unless it is done."""

    # `Future` has no hook for this, so the class replaces its private attribute `_condition` with a property.
    def __init__(self) -> None:
        self._process = process()
        self._conditions: dict[tuple[int, int], threading.Condition] = {}
        super().__init__()

    @property
    def _condition(self) -> threading.Condition:
        """The future's lock. In the child of a fork, the first access also fails the future, unless it is done.

        Every use of a future takes this lock first, also ``wait`` and ``as_completed``, so no use can miss a fork.
        """
        own = process()
        condition = self._conditions.get(own) or self._conditions.setdefault(own, threading.Condition())
        if self._is_inherited():
            with condition:
                if self._is_inherited():  # Another thread may have been first.
                    self._take_over()
                    self._end_inherited()
        return condition

    @_condition.setter
    def _condition(self, condition: threading.Condition) -> None:
        """Keep the lock of the base class for this process alone, because a thread may hold it at a fork."""
        self._conditions[self._process] = condition

    def _is_inherited(self) -> bool:
        return self._process != process()

    def _take_over(self) -> None:
        """Make the future belong to this process, without the waiters and the callbacks of the parent."""
        self._process = process()
        vars(self).update(_waiters=[], _done_callbacks=[])

    def _end_inherited(self) -> None:
        """Give the future a final state, because the thread that would complete it exists only in the parent.

        The methods of ``Future`` read ``_condition`` again. That does not recurse, because ``_take_over`` has run.
        """
        if self.cancelled():
            # `wait` and `as_completed` count a cancelled future as done only in this state, which that thread would
            # have set.
            self._state = CANCELLED_AND_NOTIFIED
        elif not self.done():
            hint = "wait for it there, or use `Client.submit`, whose tasks every process can wait for"
            self.set_exception(
                TenureError("this future belongs to the process before the fork", code="usage", hint=hint)
            )
