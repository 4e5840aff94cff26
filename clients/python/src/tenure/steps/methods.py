"""The methods with which the function of a task runs steps, sleeps, and waits for signals and children."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Coroutine, Iterable, Mapping
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Any, NoReturn, TypeVar, overload

from ._coroutines import blocking

if TYPE_CHECKING:
    from typing_extensions import ParamSpec, TypeVarTuple, Unpack

    from .._calls.options import TaskOptions
    from .._calls.retries import Errors
    from .._workflows.workflow import Workflow
    from ..tasks import Call
    from .errors import ChildFailed
    from .races import First, Started

    P = ParamSpec("P")
    Ts = TypeVarTuple("Ts")
A = TypeVar("A")
D = TypeVar("D")
T = TypeVar("T")


class StepRunner:
    """Runs the code of steps. It is an attempt, or the result of :meth:`tenure.Attempt.with_options`."""

    _step_options: Mapping[str, Any] = {}

    def _workflow(self) -> Workflow:
        raise NotImplementedError

    @overload
    def step(self, name: str, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T: ...

    @overload
    def step(
        self, name: str, function: Callable[[Unpack[Ts]], T], /, *args: Unpack[Ts], undo: Call[Any] | None
    ) -> T: ...

    def step(self, name: str, function: Any, /, *args: Any, undo: Any = None, **kwargs: Any) -> Any:  # type: ignore[misc]
        """Call a function, store its value with its effects, and return the value. Later attempts only return it.

        The function runs again if the attempt ends before that, so give :attr:`tenure.Attempt.step_key` to other
        systems. The value has the types of a result, and at most 256 KiB. It must fit the return annotation, if there
        is one.

        An error that allows no retry is stored, and raises :class:`tenure.StepFailed` in this and every later attempt.
        Any other error fails the attempt, and the caller cannot catch it, unless the step has its own options.

        ``undo`` is a call such as ``refund.with_args(cart)``. It runs if the task ends without a result, even if the
        step has only begun. Beside it, a type checker accepts named arguments only in a ``functools.partial``.
        """
        return blocking(self._workflow().step(name, function, args, kwargs, undo, self._step_options))

    @overload
    async def step_async(
        self, name: str, function: Callable[P, Awaitable[T]], /, *args: P.args, **kwargs: P.kwargs
    ) -> T: ...

    @overload
    async def step_async(
        self, name: str, function: Callable[[Unpack[Ts]], Awaitable[T]], /, *args: Unpack[Ts], undo: Call[Any] | None
    ) -> T: ...

    @overload
    async def step_async(self, name: str, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T: ...

    @overload
    async def step_async(
        self, name: str, function: Callable[[Unpack[Ts]], T], /, *args: Unpack[Ts], undo: Call[Any] | None
    ) -> T: ...

    async def step_async(self, name: str, function: Any, /, *args: Any, undo: Any = None, **kwargs: Any) -> Any:  # type: ignore[misc]
        """Do the same as :meth:`step` in an ``async`` function. A function without ``async`` runs in a thread.

        A cancelled step fails the attempt. So catch the failures of branches inside them, or use ``gather`` with
        ``return_exceptions``. While several steps run, a thread needs the context of its step, as from ``to_thread``.
        """
        return await self._workflow().step(name, function, args, kwargs, undo, self._step_options, is_async=True)


class _WithOptions(StepRunner):
    def __init__(self, attempt: StepRunner, options: Mapping[str, Any]) -> None:
        self._attempt = attempt
        self._step_options = {name: value for name, value in options.items() if value is not None}

    def _workflow(self) -> Workflow:
        return self._attempt._workflow()


class StepMethods(StepRunner):
    """The methods of :class:`tenure.Attempt` for workflows.

    Each attempt runs the function from the top, and a step that has ended returns its stored outcome. So clocks, random
    numbers and side effects belong inside steps. A name has 1 to 128 bytes, and is used once in a task. Steps of all
    kinds may run side by side, as with ``asyncio.gather``, but none runs inside another.

    A wait raises :class:`tenure.Suspended`, which ends the attempt without using a retry. So does a stored value that
    this code cannot read: the task then pauses, and tries again each minute.

    Without a worker, steps run their code, sleeps end at once, and children run in the calling process. Signals time
    out, unless :func:`tenure.testing.signals` gives them.
    """

    def with_options(
        self,
        *,
        retries: int | None = None,
        backoff: float | timedelta | None = None,
        backoff_max: float | timedelta | None = None,
        timeout: float | timedelta | None = None,
        retry_on: Errors | None = None,
    ) -> StepRunner:
        """Return a runner of steps with their own retries and time limit. The last error is stored, and can be caught.

        With any option, the defaults are three retries, a pause that doubles from a second to an hour, and the
        ``retry_on`` of the task. A try that exceeds ``timeout`` fails with :class:`TimeoutError`. With a ``timeout``,
        code without ``async`` runs in a thread of its own.
        """
        options = dict(retries=retries, backoff=backoff, backoff_max=backoff_max, timeout=timeout, retry_on=retry_on)
        return _WithOptions(self, options)

    def restart(self, /, *args: Any, **kwargs: Any) -> NoReturn:
        """End the attempt, and begin the task anew with these arguments, under its id and key.

        Its effects are written, its steps and undo tasks are dropped, and running children are cancelled. Signals that
        it has not taken stay. A child or another task of a job must keep its arguments.
        """
        blocking(self._workflow().restart(args, kwargs))

    def sleep(self, name: str, duration: float | timedelta) -> None:
        """Wait for a ``timedelta`` or a number of seconds, at most for a year. The first attempt fixes the end."""
        blocking(self._workflow().sleep(name, duration))

    async def sleep_async(self, name: str, duration: float | timedelta) -> None:
        """Do the same as :meth:`sleep` in an ``async`` function."""
        await self._workflow().sleep(name, duration, is_async=True)

    def sleep_until(self, name: str, date: datetime) -> None:
        """Wait until a date. One without a zone is in that of this machine."""
        blocking(self._workflow().sleep(name, date))

    async def sleep_until_async(self, name: str, date: datetime) -> None:
        """Do the same as :meth:`sleep_until` in an ``async`` function."""
        await self._workflow().sleep(name, date, is_async=True)

    @overload
    def signal(
        self, name: str, timeout: float | timedelta | None = None, *, of: str | None = None, type: type[T]
    ) -> T | None: ...

    @overload
    def signal(
        self, name: str, timeout: float | timedelta | None = None, *, of: str | None = None, type: type[T], default: D
    ) -> T | D: ...

    @overload
    def signal(
        self, name: str, timeout: float | timedelta | None = None, *, of: str | None = None, default: object = None
    ) -> Any: ...

    def signal(
        self, name: str, timeout: Any = None, *, of: str | None = None, type: Any = Any, default: Any = None
    ) -> Any:
        """Wait for the value that :meth:`tenure.Task.signal` sends to this name, and return it. It may come earlier.

        Returns ``default`` after the ``timeout``, by default after a year. The value must fit the ``type``, or the task
        pauses. Plain JSON becomes a dataclass, a model, an enum or a date if the type is one.

        With ``of``, the wait takes the next signal of that name, such as one that :meth:`tenure.Task.send` has queued.
        """
        return blocking(self._workflow().signal(name, of, timeout, type, default))

    @overload
    async def signal_async(
        self, name: str, timeout: float | timedelta | None = None, *, of: str | None = None, type: type[T]
    ) -> T | None: ...

    @overload
    async def signal_async(
        self, name: str, timeout: float | timedelta | None = None, *, of: str | None = None, type: type[T], default: D
    ) -> T | D: ...

    @overload
    async def signal_async(
        self, name: str, timeout: float | timedelta | None = None, *, of: str | None = None, default: object = None
    ) -> Any: ...

    async def signal_async(
        self, name: str, timeout: Any = None, *, of: str | None = None, type: Any = Any, default: Any = None
    ) -> Any:
        """Do the same as :meth:`signal` in an ``async`` function."""
        return await self._workflow().signal(name, of, timeout, type, default, is_async=True)

    def first(
        self,
        name: str,
        /,
        *sources: str | Started[Any],
        timeout: float | timedelta | datetime | None = None,
        types: Mapping[str, Any] | None = None,
    ) -> First:
        """Wait for the first of up to 64 sources: names of signals, and results of :meth:`start` and :meth:`timer`.

        Every attempt gets the same winner. The other signals stay, and the other children run on. ``types`` has the
        ``type`` of :meth:`signal` by name. A child that wins without a result raises :class:`tenure.ChildFailed`.
        """
        return blocking(self._workflow().first(name, sources, timeout, types or {}))

    async def first_async(
        self,
        name: str,
        /,
        *sources: str | Started[Any],
        timeout: float | timedelta | datetime | None = None,
        types: Mapping[str, Any] | None = None,
    ) -> First:
        """Do the same as :meth:`first` in an ``async`` function."""
        return await self._workflow().first(name, sources, timeout, types or {}, is_async=True)

    def timer(self, name: str, end: float | timedelta | datetime) -> Started[None]:
        """Begin a sleep for a duration or until a date, and return without waiting."""
        return blocking(self._workflow().timer(name, end))

    async def timer_async(self, name: str, end: float | timedelta | datetime) -> Started[None]:
        """Do the same as :meth:`timer` in an ``async`` function."""
        return await self._workflow().timer(name, end, is_async=True)

    def start(
        self, name: str, child: Call[T], /, *, undo: Call[Any] | None = None, **options: Unpack[TaskOptions]
    ) -> Started[T]:
        """Submit a child as :meth:`call` does, and return without waiting."""
        return blocking(self._workflow().start(name, child, undo, options))

    async def start_async(
        self, name: str, child: Call[T], /, *, undo: Call[Any] | None = None, **options: Unpack[TaskOptions]
    ) -> Started[T]:
        """Do the same as :meth:`start` in an ``async`` function."""
        return await self._workflow().start(name, child, undo, options, is_async=True)

    def call(self, name: str, child: Call[T], /, *, undo: Call[Any] | None = None, **options: Unpack[TaskOptions]) -> T:
        """Run a call such as ``pack.with_args(item)`` as a child task, wait for it, and return its result.

        Raises :class:`tenure.ChildFailed` if it has none. The child is cancelled if this task ends first. ``undo`` is
        that of :meth:`step`, and the options are those of :func:`tenure.task`.
        """
        return blocking(self._workflow().call(name, child, undo, options))

    async def call_async(
        self, name: str, child: Call[T], /, *, undo: Call[Any] | None = None, **options: Unpack[TaskOptions]
    ) -> T:
        """Do the same as :meth:`call` in an ``async`` function."""
        return await self._workflow().call(name, child, undo, options, is_async=True)

    @overload
    def map(
        self, name: str, calls: Iterable[Call[T]], /, *, undo: Call[Any] | None = None, **options: Unpack[TaskOptions]
    ) -> list[T | ChildFailed]: ...

    @overload
    def map(
        self,
        name: str,
        kind: str,
        inputs: Iterable[Any],
        /,
        *,
        undo: Call[Any] | None = None,
        **options: Unpack[TaskOptions],
    ) -> list[Any]: ...

    @overload
    def map(
        self,
        name: str,
        kind: Callable[[A], Coroutine[Any, Any, T]],
        inputs: Iterable[A],
        /,
        *,
        undo: Call[Any] | None = None,
        **options: Unpack[TaskOptions],
    ) -> list[T | ChildFailed]: ...

    @overload
    def map(
        self,
        name: str,
        kind: Callable[[A], T],
        inputs: Iterable[A],
        /,
        *,
        undo: Call[Any] | None = None,
        **options: Unpack[TaskOptions],
    ) -> list[T | ChildFailed]: ...

    def map(self, name: str, kind: Any, inputs: Any = None, /, *, undo: Any = None, **options: Any) -> list[Any]:
        """Run a child task for each input, or for each :class:`tenure.Call`, and wait until all have ended.

        Returns their results in order, with a :class:`tenure.ChildFailed` for each child that has none. There are at
        most 100,000. Each attempt must give the same inputs, in any order; others pause the task. The other arguments
        are those of :meth:`call`.
        """
        return blocking(self._workflow().map(name, kind, inputs, undo, options))

    @overload
    async def map_async(
        self, name: str, calls: Iterable[Call[T]], /, *, undo: Call[Any] | None = None, **options: Unpack[TaskOptions]
    ) -> list[T | ChildFailed]: ...

    @overload
    async def map_async(
        self,
        name: str,
        kind: str,
        inputs: Iterable[Any],
        /,
        *,
        undo: Call[Any] | None = None,
        **options: Unpack[TaskOptions],
    ) -> list[Any]: ...

    @overload
    async def map_async(
        self,
        name: str,
        kind: Callable[[A], Coroutine[Any, Any, T]],
        inputs: Iterable[A],
        /,
        *,
        undo: Call[Any] | None = None,
        **options: Unpack[TaskOptions],
    ) -> list[T | ChildFailed]: ...

    @overload
    async def map_async(
        self,
        name: str,
        kind: Callable[[A], T],
        inputs: Iterable[A],
        /,
        *,
        undo: Call[Any] | None = None,
        **options: Unpack[TaskOptions],
    ) -> list[T | ChildFailed]: ...

    async def map_async(
        self, name: str, kind: Any, inputs: Any = None, /, *, undo: Any = None, **options: Any
    ) -> list[Any]:
        """Do the same as :meth:`map` in an ``async`` function."""
        return await self._workflow().map(name, kind, inputs, undo, options, is_async=True)
