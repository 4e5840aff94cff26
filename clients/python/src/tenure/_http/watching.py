"""The parts that all watches share: long polls that outlast an outage, and the iterators.

A watch is a generator of short steps (see :mod:`.polling`), and yields ``PENDING`` after each request without news.
A ``Poller`` sends the requests for that generator. The application gets a ``Watch`` or an ``AsyncWatch``, which runs
each step in a thread and hides ``PENDING``. So Ctrl-C or a cancellation ends only the wait for the thread, and loses
no value.

A *step* here is one advance of that generator, and is unrelated to the steps of workflows. A ``Hangup`` lets the
closing client interrupt a request in flight, which then raises ``HungUp``.
"""

from __future__ import annotations

import asyncio
import logging
import threading
import time
from collections import deque
from collections.abc import AsyncIterator, Callable, Generator, Iterable, Iterator, Mapping
from concurrent.futures import Future, InvalidStateError
from contextlib import suppress
from contextvars import copy_context
from typing import Any, Generic, TypeVar, Union

from .._fork import OwnFuture, PerProcess
from .._forms.fields import millis
from ..errors import TenureError
from .pages import next_of
from .polling import PENDING, Pending, Steps, end_of
from .transport import LONG_POLL, Hangup, HungUp, Reply, Transport, is_transient

T = TypeVar("T")


class Poller:
    """Sends the requests of one watch, which ends after ``timeout`` seconds without a change."""

    def __init__(self, http: Transport, timeout: float | None) -> None:
        self.http = http
        self._timeout = timeout
        self._end = end_of(timeout)
        self._hangup = Hangup()

    def until_closed(self, steps: Steps[T]) -> Steps[T]:
        """Yield the steps of the watch until its client is closed. Each value restarts the timeout."""
        self.http.hang_up_on_close(self._hangup)
        self._end = end_of(self._timeout)
        with suppress(HungUp):
            for step in steps:
                yield step
                # Raises `HungUp` if the client was closed meanwhile.
                self._hangup.use(None)
                if step is not PENDING:
                    self._end = end_of(self._timeout)

    def is_expired(self) -> bool:
        """Return true if the timeout has expired."""
        return time.monotonic() >= self._end

    def poll(
        self, path: str, headers: Mapping[str, str] | None = None, *, may_wait: bool = True
    ) -> Generator[Pending, None, Reply]:
        """Send one long poll. ``path`` has a query, to which the duration is added."""

        def send() -> Reply:
            wait = max(0.0, min(LONG_POLL, self._end - time.monotonic())) if may_wait else 0.0
            return self.http.send(
                "GET", f"{path}&wait={millis(wait)}ms", headers=headers, wait=wait, hangup=self._hangup
            )

        return self.retry(send)

    def changed(self, path: str, known: Mapping[str, Any], field: str) -> Generator[Pending, None, Any]:
        """Return the document at a path as soon as it differs from the known one, or ``None`` after the timeout.

        A rebuilt cluster may have other content at the same revision, so the list in ``field`` is compared, too. The
        response may have only the first page of that list.
        """
        while True:
            view = (yield from self.poll(f"{path}?after={known['revision']}")).json()
            expected = known[field][: len(view[field])] if next_of(view) else known[field]
            if view["revision"] != known["revision"] or view[field] != expected:
                return view
            if self.is_expired():
                return None
            yield PENDING

    def retry(self, request: Callable[[], T]) -> Generator[Pending, None, T]:
        """Repeat a request during an outage. Its error is raised at the timeout, because changes may have been missed.

        A client that has never reached its cluster may have a wrong address, so it does not wait.
        """
        is_logged = False
        while True:
            try:
                return request()
            except TenureError as error:
                if not is_transient(error) or not self.http.has_responded or self.is_expired():
                    raise
                if not is_logged:
                    logging.getLogger("tenure").warning("a watch is waiting for the cluster: %s", error)
                is_logged = True
            time.sleep(RETRY_DELAY)
            yield PENDING


class Batch(Generic[T]):
    """A step with several values, which need no thread each. All are delivered, even if the client closes meanwhile."""

    def __init__(self, values: Iterable[T]) -> None:
        self.values = deque(values)


Batches = Steps[Union[T, Batch[T]]]


class _Step(Generic[T]):
    """One step of a watch. It runs in its own thread, where no signal handler can interrupt the generator.

    Its ``outcome`` is a queue of values, which the watch takes one by one. When the queue is empty, or if it was empty
    from the start, the watch begins the next step. An interrupted wait leaves the step in place, so no value is lost.
    """

    def __init__(self, steps: Batches[T]) -> None:
        self._steps = steps
        #: Taken by the thread that runs the step, and never released. So a second thread does not run it again.
        self._begun = threading.Lock()
        #: The values that have not been taken, or ``None`` at the end of the watch.
        self.outcome: Future[deque[T] | None] = OwnFuture()
        # A running future cannot be cancelled, so a cancelled `await` leaves the outcome intact. After a fork, an
        # unfinished `OwnFuture` fails in the child, which lacks the thread that would complete it.
        self.outcome.set_running_or_notify_cancel()

    def start(self) -> None:
        """Start the step unless it has begun. An interrupted call can be repeated."""
        if not self._begun.locked():
            try:
                threading.Thread(target=copy_context().run, args=(self._run,), name="tenure-wait", daemon=True).start()
            except RuntimeError:  # The interpreter is shutting down.
                self._run()

    def _run(self) -> None:
        if not self._begun.acquire(blocking=False):
            return
        # Closing a watch sets the outcome, too.
        with suppress(InvalidStateError):
            try:
                values = self._values()
            except BaseException as error:
                self.outcome.set_exception(error)
            else:
                self.outcome.set_result(values)

    def _values(self) -> deque[T] | None:
        """Advance the generator once, and return its values: an empty queue for ``PENDING``, or ``None`` at its end."""
        for step in self._steps:  # This takes only the next step.
            if isinstance(step, Batch):
                return step.values
            return deque(() if isinstance(step, Pending) else (step,))
        return None


class Watch(Iterator[T]):
    """A watch for blocking code. If a wait for the next value is interrupted, the next wait returns it.

    A watch that has failed raises its error at each further wait.
    """

    def __init__(self, steps: Batches[T]) -> None:
        self._steps = steps
        self._step: _Step[T] = _Step(steps)
        #: Lets one thread at a time wait for a value. A forked child gets a lock of its own.
        self._reading = PerProcess(threading.RLock)
        self._is_closed = False

    def __next__(self) -> T:
        with self._reading.get():
            while not self._is_closed:
                self._step.start()
                values = self._step.outcome.result()
                if values is None:
                    break
                if values:
                    return values.popleft()
                self._step = _Step(self._steps)
        raise StopIteration

    def close(self) -> None:
        """End the watch, even if another thread is waiting for it."""
        self._is_closed = True
        with suppress(InvalidStateError):
            self._step.outcome.set_result(None)


class AsyncWatch(AsyncIterator[T]):
    """A watch for ``async`` code. If a wait for the next value is cancelled, the next wait returns it.

    A watch that has failed raises its error at each further wait.
    """

    def __init__(self, steps: Batches[T]) -> None:
        self._steps = steps
        self._step: _Step[T] = _Step(steps)
        self._is_awaited = False

    async def __anext__(self) -> T:
        if self._is_awaited:
            raise RuntimeError("another coroutine is already waiting for this watch")
        self._is_awaited = True
        try:
            while True:
                self._step.start()
                outcome = self._step.outcome
                if outcome.done():
                    await asyncio.sleep(0)  # A long batch must not keep other tasks from running.
                values = outcome.result() if outcome.done() else await asyncio.wrap_future(outcome)
                if values is None:
                    raise StopAsyncIteration
                if values:
                    return values.popleft()
                self._step = _Step(self._steps)
        finally:
            self._is_awaited = False

    async def aclose(self) -> None:
        """End the watch."""
        with suppress(InvalidStateError):
            self._step.outcome.set_result(None)
        self._steps = iter(())
        self._step = _Step(self._steps)


#: Time in seconds before a failed request is repeated.
RETRY_DELAY = 0.2
