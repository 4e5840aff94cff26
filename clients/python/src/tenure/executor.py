"""An executor like those of ``concurrent.futures``, whose functions run in the workers of a cluster."""

from __future__ import annotations

import atexit
import json
import sys
import threading
import time
from collections import deque
from collections.abc import Callable, Coroutine, Iterable, Iterator
from concurrent.futures import Executor as BaseExecutor
from concurrent.futures import Future
from contextlib import suppress
from itertools import islice
from typing import TYPE_CHECKING, Any, TypeVar, overload

from ._ends import PATIENCE
from ._fork import OwnFuture, PerProcess, process
from .client import Client
from .errors import TenureError, Unavailable
from .submitted import describe
from .tasks import lend_slot

if TYPE_CHECKING:
    from typing_extensions import ParamSpec

    P = ParamSpec("P")
T = TypeVar("T")


class Executor(BaseExecutor):
    """Runs functions marked with :func:`tenure.task` in workers, which ``python -m tenure worker MODULE`` starts.

    ``with tenure.Executor() as ex: ex.map(f, xs)`` returns each result once, whatever node or worker dies meanwhile.
    Failed functions are tried again: see ``retries`` of :func:`tenure.task`. A future that has failed for good raises
    :class:`tenure.TaskFailed`.

    After a ``fork``, both processes can submit. A future and a shutdown concern only the process that made them.
    """

    def __init__(self, *, client: Client | None = None) -> None:
        used, first = client or Client(), process()
        self._is_closed = False
        self._sender = PerProcess(lambda: _Sender(used, own_client=client is None, is_forked=process() != first))
        self._sender.get().start()

    # The result of an `async` function is that of its coroutine.
    @overload
    def submit(self, fn: Callable[P, Coroutine[Any, Any, T]], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]: ...

    @overload
    def submit(self, fn: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]: ...

    def submit(self, fn: Callable[P, Any], /, *args: P.args, **kwargs: P.kwargs) -> Future[Any]:
        """Submit a function with its arguments, which must have a JSON form. ``fn`` may also be the kind of a task."""
        new = describe(fn, args, kwargs)  # type: ignore[arg-type]
        if self._is_closed:
            raise RuntimeError(_CLOSED)
        return self._sender.get().add(new)

    def map(
        self,
        fn: Callable[..., T],
        *iterables: Iterable[Any],
        timeout: float | None = None,
        chunksize: int = 1,
        buffersize: int | None = None,
    ) -> Iterator[T]:
        """Return the results in the order of the arguments.

        With ``buffersize``, as in Python 3.14, at most so many tasks are open, and the arguments are read as results
        are taken. If the iterator is closed early, its open tasks are cancelled. ``chunksize`` has no effect.
        """
        if buffersize is None:
            return super().map(fn, *iterables, timeout=timeout)
        if buffersize < 1:
            raise ValueError("buffersize must be at least 1")
        arguments = zip(*iterables)
        futures = deque(self.submit(fn, *args) for args in islice(arguments, buffersize))
        return self._results(fn, arguments, futures, None if timeout is None else time.monotonic() + timeout)

    def _results(
        self, fn: Callable[..., T], arguments: Iterator[Any], futures: deque[Future[T]], end: float | None
    ) -> Iterator[T]:
        try:
            while futures:
                result = futures[0].result(None if end is None else end - time.monotonic())
                futures.popleft()
                for args in arguments:
                    futures.append(self.submit(fn, *args))
                    break
                yield result
        finally:
            for future in futures:
                future.cancel()
            self._sender.get().abandon(set(futures))

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        """Take no more functions. With ``cancel_futures``, those that wait or run are cancelled."""
        self._is_closed = True
        self._sender.get().shutdown(wait, cancel_futures)


class _Sender:
    """The tasks that one process has given to an executor, and the thread that submits them."""

    def __init__(self, client: Client, *, own_client: bool, is_forked: bool) -> None:
        self._client = client
        self._own_client = own_client
        self._is_forked = is_forked
        self._process = process()
        self._changed = threading.Condition()
        #: New tasks, each with the size of its input.
        self._new: deque[tuple[Future[Any], dict[str, Any], int]] = deque()
        self._open: dict[str, Future[Any]] = {}
        self._is_sending = False
        self._is_closed = False
        self._is_cancelled = False
        self._thread = threading.Thread(target=self._send, name="tenure-send", daemon=True)

    def start(self) -> None:
        """Start the thread, unless that was done."""
        with self._changed:
            if self._thread.ident is not None:
                return
            # The thread ends with the program, which may forget the shutdown.
            atexit.register(self._flush)
            if self._is_forked and "multiprocessing.util" in sys.modules:
                # A process of that module ends without the functions of `atexit`.
                sys.modules["multiprocessing.util"].Finalize(self, self._flush, exitpriority=0)
            self._thread.start()

    def add(self, new: dict[str, Any]) -> Future[Any]:
        """Return the future of a new task."""
        size = len(json.dumps(new["payload"]))
        future: Future[Any] = OwnFuture()
        with self._changed:
            if self._is_closed:
                raise RuntimeError(_CLOSED)
            self.start()
            # There are many ways to wait for a future, so a task lends its slot as long as it has open ones.
            future.add_done_callback(lend_slot())
            self._new.append((future, new, size))
            self._changed.notify_all()
        return future

    def abandon(self, futures: set[Future[Any]]) -> None:
        """Cancel the tasks of these futures."""
        with self._changed:
            running = [id for id, future in self._open.items() if future in futures]
        self._cancel(running, "nobody waits for its result")

    def shutdown(self, wait: bool, cancel_futures: bool) -> None:
        with self._changed:
            self._is_closed = True
            self._is_cancelled = self._is_cancelled or cancel_futures
            if cancel_futures:
                for future, *_ in self._new:
                    future.cancel()
            running = list(self._open) if cancel_futures else []
            self._changed.notify_all()
        self._cancel(running, "the executor was shut down")
        if wait and self._thread.ident is not None:
            self._thread.join()

    def _flush(self) -> None:
        """Submit what is left when the program ends. It cannot wait for results, because that may need new threads."""
        if self._process != process():
            return  # A child inherits the functions of `atexit`.
        with self._changed:
            self._is_closed = True
            self._changed.notify_all()
            self._changed.wait_for(lambda: not self._new and not self._is_sending, PATIENCE)

    def _cancel(self, tasks: Iterable[str], reason: str) -> None:
        for id in tasks:
            # A task that has just ended cannot be cancelled.
            with suppress(TenureError):
                self._client.task(id).cancel(reason)

    def _send(self) -> None:
        """Submit new tasks in batches. After the shutdown, wait until all have ended."""
        while True:
            with self._changed:
                self._changed.wait_for(lambda: self._new or self._is_closed)
                if not self._new:
                    break
                self._is_sending = True
                batch: list[tuple[Future[Any], dict[str, Any]]] = []
                size = 0
                while self._new and len(batch) < BATCH_MAX and (not batch or size + self._new[0][2] < BATCH_BYTES):
                    future, new, own = self._new.popleft()
                    if future.set_running_or_notify_cancel():
                        batch.append((future, new))
                        size += own
            if batch:
                self._submit(batch)
            with self._changed:
                self._is_sending = False
                self._changed.notify_all()
        with self._changed:
            self._changed.wait_for(lambda: not self._open)
        atexit.unregister(self._flush)
        if self._own_client:
            self._client.close()

    def _submit(self, batch: list[tuple[Future[Any], dict[str, Any]]]) -> None:
        futures, body = [future for future, _ in batch], {"tasks": [new for _, new in batch]}
        while True:
            try:
                reply = self._client._http.send("POST", "/v1/tasks:batch", body, repeatable=True, timeout=PATIENCE)
                ids = [recorded["id"] for recorded in reply.json()["tasks"]]
            except Unavailable as error:
                if error.code == "busy" and not self._is_cancelled:
                    continue  # The cluster is full until some of its tasks have ended.
                return _fail(futures, error)
            except Exception as error:
                if len(batch) == 1:
                    return _fail(futures, error)
                # The error may concern a single task.
                for one in batch:
                    self._submit([one])
                return None
            with self._changed:
                self._open.update(zip(ids, futures))
                is_cancelled = self._is_cancelled
            for id, future in zip(ids, futures):
                future.add_done_callback(lambda _, id=id: self._forget(id))  # type: ignore[misc]
            try:
                self._client._ends.add(zip(ids, futures))
            except RuntimeError as error:  # The program ends, so it can start no thread. The tasks are submitted.
                return _fail(futures, error)
            if is_cancelled:
                self._cancel(ids, "the executor was shut down")
            return None

    def _forget(self, id: str) -> None:
        with self._changed:
            self._open.pop(id, None)
            if not self._open:
                self._changed.notify_all()


def _fail(futures: list[Future[Any]], error: Exception) -> None:
    for future in futures:
        future.set_exception(error)


_CLOSED = "cannot schedule new futures after shutdown"

#: Maximum number of tasks in one request, and the size of their inputs above which no further one is added.
BATCH_MAX = 500
BATCH_BYTES = 512 * 1024
