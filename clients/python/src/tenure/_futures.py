"""Submits many tasks with the same options and returns their futures, for an executor and for ``Client.map``.

For example, ``executor.submit(add, 1, 2)`` must return a future without waiting for the cluster. ``Futures.add`` only
builds the description of the task, and passes it to a ``Sender``, whose thread submits it later. ``Ends`` waits for the
submitted tasks to finish, and sets the results of their futures.
"""

from __future__ import annotations

import time
import weakref
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import islice
from typing import Any, TypeVar

from ._calls.options import TaskOptions, given
from ._ends import Ends
from ._fork import PerProcess, process
from ._forms.fields import check_options
from ._forms.resources import Resources
from ._sender import CLOSED, Sender, TaskFuture
from ._submission.describe import describe, sent_fields
from ._submission.functions import function_of
from .tasks import Call

T = TypeVar("T")


class Futures:
    """Turns calls into futures. Each process has its own sender, which calls ``on_end`` after its last task."""

    def __init__(self, ends: Ends, options: Mapping[str, Any], on_end: Callable[[], None] | None = None) -> None:
        creator = process()
        self._http = ends.http
        self._options = options
        self._is_closed = False
        # A thread does not survive a fork, so `PerProcess` creates another sender in a forked process.
        self._sender = PerProcess(lambda: Sender(ends, on_end=on_end, is_forked=process() != creator))
        self._sender.get().start()
        # Lets the sender's thread end when this object is garbage collected. At exit, the sender cleans up itself.
        weakref.finalize(self, lambda sender: sender.get().release(), self._sender).atexit = False

    def add(self, call: Call[Any]) -> TaskFuture[Any]:
        """Return the future of a new task."""
        # Raises an error if this process must not give work to the cluster, for example during a test. It is checked
        # here because the request is sent later, perhaps after the end of that test.
        self._http.check_guards()
        new = describe(call, self._options)
        if self._is_closed:
            raise RuntimeError(CLOSED)
        return self._sender.get().add(new, function_of(call.kind))

    def map(
        self, fn: Any, rows: Iterable[Sequence[Any]], open_max: int | None, timeout: float | None = None
    ) -> Iterator[Any]:
        """Submit a task for each row of arguments, and return the results in their order.

        ``open_max`` limits the submitted tasks whose results have not been taken. ``None`` submits all immediately.
        """
        end = None if timeout is None else time.monotonic() + timeout
        calls: Iterator[Call[Any]] = (Call(fn, args) for args in rows)
        futures = deque(self.add(call) for call in islice(calls, open_max))
        return self._results(calls, futures, end)

    def shutdown(self, *, wait: bool, cancel_futures: bool) -> None:
        """Take no more calls: see :meth:`tenure.Executor.shutdown`."""
        self._is_closed = True
        sender = self._sender.get()
        try:
            sender.close(cancel_futures=cancel_futures)
            if wait:
                sender.join()
        except KeyboardInterrupt:
            sender.close(cancel_futures=True)
            raise

    def abandon(self) -> None:
        """Shut down, and cancel also the tasks that run."""
        self.shutdown(wait=False, cancel_futures=True)
        self._sender.get().stop_tasks()

    def _results(self, calls: Iterator[Call[Any]], futures: deque[TaskFuture[T]], end: float | None) -> Iterator[T]:
        """Yield the results in order, and submit one more call for each. ``end`` is the deadline for all results."""
        try:
            while futures:
                result = futures[0].result(None if end is None else end - time.monotonic())
                futures.popleft()
                futures.extend(self.add(call) for call in islice(calls, 1))
                yield result
        finally:
            # If the caller stops early or a result raises an error, cancel the tasks that have not started.
            self._sender.get().withdraw(futures)


def shared_options(options: Mapping[str, Any], resources: Resources | None) -> dict[str, Any]:
    """Return the options for all tasks. A wrong name or value fails here, before the first task."""
    check_options(options, TaskOptions)
    # `given` keeps only the options that are set.
    shared = given({**options, "resources": resources} if resources else options)
    sent_fields(shared)  # Converts the options to the fields of a request, only to check their values.
    return shared
