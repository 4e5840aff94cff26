"""The methods with which the function of a task runs steps, sleeps, and waits for signals and children."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Coroutine, Iterable
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Any, TypeVar, overload

if TYPE_CHECKING:
    from typing_extensions import ParamSpec, TypeVarTuple, Unpack

    from .._calls.options import TaskOptions
    from ..tasks import Call
    from ._workflow import Workflow
    from .errors import ChildFailed

    P = ParamSpec("P")
    Ts = TypeVarTuple("Ts")
A = TypeVar("A")
D = TypeVar("D")
T = TypeVar("T")


class StepMethods:
    """The methods of :class:`tenure.Attempt` for workflows.

    Each attempt runs the function from the top, and a step that has ended returns its stored outcome. So clocks, random
    numbers and side effects belong inside steps. A name has 1 to 128 bytes, and is used once in a task. Steps of all
    kinds run one at a time, and none runs inside another.

    A wait raises :class:`tenure.Suspended`, which ends the attempt without using a retry. So does a stored value that
    this code cannot read: the task then pauses, and tries again each minute.

    Without a worker, steps run their code, sleeps end at once, and children run in the calling process. Signals time
    out, unless :func:`tenure.testing.signals` gives them.
    """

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
        Any other error fails the attempt, and the caller cannot catch it.

        ``undo`` is a call such as ``refund.with_args(cart)``. It runs if the task ends without a result, even if the
        step has only begun. Beside it, a type checker accepts named arguments only in a ``functools.partial``.
        """
        return self._workflow().step(name, function, args, kwargs, undo)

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
        """Do the same as :meth:`step` in an ``async`` function. A function without ``async`` runs in a thread."""
        return await self._workflow().step_async(name, function, args, kwargs, undo)

    def sleep(self, name: str, duration: float | timedelta) -> None:
        """Wait for a ``timedelta`` or a number of seconds, at most for a year. The first attempt fixes the end."""
        self._workflow().sleep(name, duration)

    async def sleep_async(self, name: str, duration: float | timedelta) -> None:
        """Do the same as :meth:`sleep` in an ``async`` function."""
        await self._workflow().sleep_async(name, duration)

    def sleep_until(self, name: str, date: datetime) -> None:
        """Wait until a date. One without a zone is in that of this machine."""
        self._workflow().sleep(name, date)

    async def sleep_until_async(self, name: str, date: datetime) -> None:
        """Do the same as :meth:`sleep_until` in an ``async`` function."""
        await self._workflow().sleep_async(name, date)

    @overload
    def signal(self, name: str, timeout: float | timedelta | None = None, *, type: type[T]) -> T | None: ...

    @overload
    def signal(self, name: str, timeout: float | timedelta | None = None, *, type: type[T], default: D) -> T | D: ...

    @overload
    def signal(self, name: str, timeout: float | timedelta | None = None, *, default: object = None) -> Any: ...

    def signal(self, name: str, timeout: Any = None, *, type: Any = Any, default: Any = None) -> Any:
        """Wait for the value that :meth:`tenure.Task.signal` sends to this name, and return it. It may come earlier.

        Returns ``default`` after the ``timeout``, by default after a year. The value must fit the ``type``, or the task
        pauses. Plain JSON becomes a dataclass, a model, an enum or a date if the type is one.
        """
        return self._workflow().signal(name, timeout, type, default)

    @overload
    async def signal_async(self, name: str, timeout: float | timedelta | None = None, *, type: type[T]) -> T | None: ...

    @overload
    async def signal_async(
        self, name: str, timeout: float | timedelta | None = None, *, type: type[T], default: D
    ) -> T | D: ...

    @overload
    async def signal_async(
        self, name: str, timeout: float | timedelta | None = None, *, default: object = None
    ) -> Any: ...

    async def signal_async(self, name: str, timeout: Any = None, *, type: Any = Any, default: Any = None) -> Any:
        """Do the same as :meth:`signal` in an ``async`` function."""
        return await self._workflow().signal_async(name, timeout, type, default)

    def call(self, name: str, child: Call[T], /, *, undo: Call[Any] | None = None, **options: Unpack[TaskOptions]) -> T:
        """Run a call such as ``pack.with_args(item)`` as a child task, wait for it, and return its result.

        Raises :class:`tenure.ChildFailed` if it has none. The child is cancelled if this task ends first. ``undo`` is
        that of :meth:`step`, and the options are those of :func:`tenure.task`.
        """
        result: T = self._workflow().call(name, child, undo, options)
        return result

    async def call_async(
        self, name: str, child: Call[T], /, *, undo: Call[Any] | None = None, **options: Unpack[TaskOptions]
    ) -> T:
        """Do the same as :meth:`call` in an ``async`` function."""
        result: T = await self._workflow().call_async(name, child, undo, options)
        return result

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
        return self._workflow().map(name, kind, inputs, undo, options)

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
        return await self._workflow().map_async(name, kind, inputs, undo, options)
