"""An executor like those of ``concurrent.futures``, whose functions run in the workers of a cluster."""

from __future__ import annotations

import time
import weakref
from collections import deque
from collections.abc import Callable, Coroutine, Iterable, Iterator
from concurrent.futures import Executor as BaseExecutor
from concurrent.futures import Future
from itertools import islice
from types import TracebackType
from typing import TYPE_CHECKING, Any, TypeVar, overload

from ._calls.options import OptionsBesideResources, TaskOptions, fields_of, given
from ._fork import PerProcess, process
from ._forms.fields import check_options
from ._forms.resources import Resources
from ._sender import CLOSED, Sender, TaskFuture
from ._submission.describe import describe
from .client import Client
from .tasks import Call

if TYPE_CHECKING:
    from typing_extensions import ParamSpec, Unpack

    P = ParamSpec("P")
A = TypeVar("A")
B = TypeVar("B")
T = TypeVar("T")


class Executor(BaseExecutor):
    """Runs functions marked with :func:`tenure.task` in workers, which ``python -m tenure worker MODULE`` starts.

    ``with tenure.Executor() as ex: ex.map(f, xs)`` returns each result once, whatever node or worker dies meanwhile.
    Failed functions are tried again: see ``retries`` of :func:`tenure.task`. A future that has failed for good raises
    :class:`tenure.TaskFailed`. A future can be cancelled until a worker has its task.
    Each task has the options, which are those of :func:`tenure.task`.

    After a ``fork``, both processes can submit. A future and a shutdown concern only the process that made them.
    An executor that is dropped without a shutdown still ends its futures, and then frees its thread.
    """

    def __init__(
        self,
        *,
        client: Client | None = None,
        resources: Resources | None = None,
        **options: Unpack[OptionsBesideResources],
    ) -> None:
        check_options(options, TaskOptions)
        self._options = given({**options, "resources": resources} if resources else options)
        fields_of(self._options)  # A wrong value fails before the first task.
        used, first = client or Client(), process()
        self._http, self._nodes = used._http, used.nodes
        self._is_closed = False
        self._sender = PerProcess(lambda: Sender(used, own_client=client is None, is_forked=process() != first))
        self._sender.get().start()
        weakref.finalize(self, lambda sender: sender.get().release(), self._sender).atexit = False

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        # Ctrl-C reaches no worker, so the tasks that wait would all run.
        self.shutdown(cancel_futures=isinstance(error, KeyboardInterrupt))

    # The result of an `async` function is that of its coroutine.
    @overload
    def submit(self, fn: Callable[P, Coroutine[Any, Any, T]], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]: ...

    @overload
    def submit(self, fn: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]: ...

    @overload
    def submit(self, fn: str, /, *args: Any, **kwargs: Any) -> Future[Any]: ...

    def submit(self, fn: Any, /, *args: Any, **kwargs: Any) -> Future[Any]:
        """Submit a function with its arguments. ``fn`` may also be the kind of a task."""
        return self._add(Call(fn, args, kwargs))

    @overload  # type: ignore[override]
    def map(
        self,
        fn: Callable[[A], Coroutine[Any, Any, T]],
        first: Iterable[A],
        /,
        *,
        timeout: float | None = None,
        chunksize: int = 1,
        buffersize: int | None = None,
    ) -> Iterator[T]: ...

    @overload
    def map(
        self,
        fn: Callable[[A], T],
        first: Iterable[A],
        /,
        *,
        timeout: float | None = None,
        chunksize: int = 1,
        buffersize: int | None = None,
    ) -> Iterator[T]: ...

    @overload
    def map(
        self,
        fn: Callable[[A, B], Coroutine[Any, Any, T]],
        first: Iterable[A],
        second: Iterable[B],
        /,
        *,
        timeout: float | None = None,
        chunksize: int = 1,
        buffersize: int | None = None,
    ) -> Iterator[T]: ...

    @overload
    def map(
        self,
        fn: Callable[[A, B], T],
        first: Iterable[A],
        second: Iterable[B],
        /,
        *,
        timeout: float | None = None,
        chunksize: int = 1,
        buffersize: int | None = None,
    ) -> Iterator[T]: ...

    @overload
    def map(
        self,
        fn: Callable[..., Coroutine[Any, Any, T]],
        first: Iterable[Any],
        second: Iterable[Any],
        third: Iterable[Any],
        /,
        *more: Iterable[Any],
        timeout: float | None = None,
        chunksize: int = 1,
        buffersize: int | None = None,
    ) -> Iterator[T]: ...

    @overload
    def map(
        self,
        fn: Callable[..., T],
        first: Iterable[Any],
        second: Iterable[Any],
        third: Iterable[Any],
        /,
        *more: Iterable[Any],
        timeout: float | None = None,
        chunksize: int = 1,
        buffersize: int | None = None,
    ) -> Iterator[T]: ...

    @overload
    def map(
        self,
        fn: str,
        *iterables: Iterable[Any],
        timeout: float | None = None,
        chunksize: int = 1,
        buffersize: int | None = None,
    ) -> Iterator[Any]: ...

    def map(
        self,
        fn: Any,
        *iterables: Iterable[Any],
        timeout: float | None = None,
        chunksize: int = 1,
        buffersize: int | None = None,
    ) -> Iterator[Any]:
        """Return the results in the order of the arguments.

        With ``buffersize``, as in Python 3.14, at most so many tasks are open, and the arguments are read as results
        are taken. If a loop over the results is left early, the tasks that have not begun are cancelled. ``chunksize``
        has no effect.
        """
        if buffersize is not None and buffersize < 1:
            raise ValueError("buffersize must be at least 1")
        end = None if timeout is None else time.monotonic() + timeout
        calls: Iterator[Call[Any]] = (Call(fn, args) for args in zip(*iterables))
        futures = deque(self._add(call) for call in islice(calls, buffersize))
        return self._results(calls, futures, end)

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        """Take no more functions. With ``cancel_futures``, or at Ctrl-C, those that have not begun are cancelled."""
        self._is_closed = True
        sender = self._sender.get()
        try:
            sender.close(cancel_futures=cancel_futures)
            if wait:
                sender.join()
        except KeyboardInterrupt:
            sender.close(cancel_futures=True)
            raise

    def _add(self, call: Call[Any]) -> TaskFuture[Any]:
        self._http.check_guards()  # The request is sent later, perhaps after the end of a test.
        new = describe(call, self._nodes, self._options)
        if self._is_closed:
            raise RuntimeError(CLOSED)
        return self._sender.get().add(new)

    def _results(self, calls: Iterator[Call[Any]], futures: deque[TaskFuture[T]], end: float | None) -> Iterator[T]:
        try:
            while futures:
                result = futures[0].result(None if end is None else end - time.monotonic())
                futures.popleft()
                futures.extend(self._add(call) for call in islice(calls, 1))
                yield result
        finally:
            self._sender.get().withdraw(futures)

    def _abandon(self) -> None:
        """Shut down, and cancel also the tasks that run."""
        self.shutdown(wait=False, cancel_futures=True)
        self._sender.get().stop_tasks()
