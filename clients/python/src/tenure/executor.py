"""A ``concurrent.futures`` executor that runs functions on a cluster's workers."""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Iterable, Iterator
from concurrent.futures import Executor as BaseExecutor
from concurrent.futures import Future
from types import TracebackType
from typing import TYPE_CHECKING, Any, TypeVar, overload

from ._calls.options import OptionsBesideResources
from ._forms.resources import Resources
from ._futures import Futures, shared_options
from .client import Client
from .tasks import Call

if TYPE_CHECKING:
    from typing_extensions import ParamSpec, Unpack

    P = ParamSpec("P")
A = TypeVar("A")
B = TypeVar("B")
T = TypeVar("T")


class Executor(BaseExecutor):
    """An executor that runs :func:`tenure.task` functions on workers (``tenure worker MODULE``).

    ``with tenure.Executor() as ex: ex.map(f, xs)`` yields each result exactly once, even if nodes or workers die. A
    function that fails is retried; see ``retries`` in :func:`tenure.task`. If it fails permanently, its future raises
    :class:`tenure.TaskFailed`. You can cancel a future until a worker has received its task. The executor's options are
    the same as for :func:`tenure.task`, and apply to every task. If no worker can run a task, the executor logs a
    warning after a few seconds, and keeps waiting.

    After a ``fork``, both processes can submit tasks. A future belongs to the process that created it, and a shutdown
    affects only the calling process. If you drop an executor without shutting it down, it still completes its futures,
    and then stops its thread.
    """

    def __init__(
        self,
        *,
        client: Client | None = None,
        resources: Resources | None = None,
        **options: Unpack[OptionsBesideResources],
    ) -> None:
        shared, used = shared_options(options, resources), client or Client()
        self._futures = Futures(used._ends, shared, on_end=None if client else used.close)

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        # Ctrl-C reaches no worker, so the tasks that wait would all run.
        self.shutdown(cancel_futures=isinstance(error, KeyboardInterrupt))

    # The result of an `async` function is the result of its coroutine.
    @overload
    def submit(self, fn: Callable[P, Coroutine[Any, Any, T]], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]: ...

    @overload
    def submit(self, fn: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]: ...

    @overload
    def submit(self, fn: str, /, *args: Any, **kwargs: Any) -> Future[Any]: ...

    def submit(self, fn: Any, /, *args: Any, **kwargs: Any) -> Future[Any]:
        """Submit a function with its arguments. ``fn`` may also be the name of a task type."""
        return self._futures.add(Call(fn, args, kwargs))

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
        """Yield the results in the order of the arguments.

        ``buffersize`` works as in Python 3.14: it limits the number of outstanding tasks, and further arguments are
        read as you consume results. If you leave a loop over the results early, the tasks that have not started are
        cancelled. ``chunksize`` has no effect.
        """
        if buffersize is not None and buffersize < 1:
            raise ValueError("buffersize must be at least 1")
        return self._futures.map(fn, zip(*iterables), buffersize, timeout)

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        """Stop accepting functions. ``cancel_futures`` or Ctrl-C cancels the tasks that have not started."""
        self._futures.shutdown(wait=wait, cancel_futures=cancel_futures)
