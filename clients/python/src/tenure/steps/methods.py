"""The methods that a task function uses to run steps, to sleep, and to wait for signals and child tasks."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Coroutine, Iterable, Mapping
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Any, Literal, NoReturn, TypeVar, overload

from ._coroutines import blocking, must_await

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
    """Runs steps. An attempt is a step runner, and so is the result of :meth:`tenure.Attempt.with_options`."""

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
        """Call a function, store its return value together with its effects, and return the value.

        Later attempts return the stored value without calling the function. If the attempt ends before the value is
        stored, the function runs again, so pass :attr:`tenure.Attempt.step_key` to other systems as an idempotency key.
        The value can have the same types as a task's result, and is limited to 256 KiB. It must match the function's
        return annotation, if there is one.

        An error that allows no retry is stored, and raises :class:`tenure.StepFailed` in this attempt and all later
        attempts. Any other error fails the attempt and cannot be caught, unless the step has its own options.

        ``undo`` is a compensating call, such as ``refund.with_args(cart)``. It runs if the task ends without a result,
        even if the step had only started. If you pass ``undo``, a type checker accepts keyword arguments for the
        function only through ``functools.partial``.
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

    @must_await  # type: ignore[misc]
    async def step_async(self, name: str, function: Any, /, *args: Any, undo: Any = None, **kwargs: Any) -> Any:
        """The ``async`` variant of :meth:`step`. A step function that is not ``async`` runs in a thread.

        You can cancel a step in response to the outcome of another step, as a ``TaskGroup`` does. An enclosing
        ``asyncio.timeout`` that expires fails the attempt, so use ``with_options(timeout=…)`` instead. While several
        steps are running, a thread must have its step's context. ``asyncio.to_thread`` provides that.

        A cancelled step does not run again, but its undo task stays recorded. When the task is suspended, its waiting
        branches end with :class:`tenure.Suspended`, and the code after them runs up to its next step.

        The task pauses if it gives up on running steps or waits, as with ``asyncio.wait(…, timeout=5)``, or if a branch
        is busy outside of steps for 30 seconds while another one waits. A wait at a lock, a semaphore, an event or a
        queue counts as busy, unless a branch that is in a step or a wait has that object in a local variable.
        """
        return await self._workflow().step(name, function, args, kwargs, undo, self._step_options, is_async=True)


class _WithOptions(StepRunner):
    def __init__(self, attempt: StepRunner, options: Mapping[str, Any]) -> None:
        self._attempt = attempt
        self._step_options = {name: value for name, value in options.items() if value is not None}

    def _workflow(self) -> Workflow:
        return self._attempt._workflow()


class StepMethods(StepRunner):
    """The workflow methods of :class:`tenure.Attempt`.

    Each attempt runs the task function from the top, and a finished step returns its stored outcome. Clocks, random
    numbers and side effects therefore belong inside steps. A step's name is 1 to 128 bytes long, and must be unique
    within the task. Steps cannot be nested.

    Before a task begins a new step, returns, fails or restarts, it must have reached all its stored steps. Otherwise it
    pauses. So use :meth:`patched` to change what a task has passed. An error between steps also pauses a task that has
    steps, once its retries are used up, unless it is :class:`tenure.Fatal` or the failure of a step or a child.

    The ``async`` variants can run concurrently. Every attempt sees them finish in the same order, so you can use
    ``asyncio.gather``, ``as_completed``, ``wait`` and ``TaskGroup``, and cancel the losers of a race. A cancelled call
    leaves its child task running. Give ``as_completed`` tasks rather than coroutines if the branches share a semaphore,
    because it starts coroutines in a random order.

    A task is not suspended while one of its branches is busy outside of steps. The task pauses if that lasts for 30
    seconds or half of the attempt's remaining time limit, or if an ``asyncio.timeout`` around a wait expires. It also
    pauses before a step that follows an expired ``asyncio.wait(timeout=…)`` for other steps.

    A wait raises :class:`tenure.Suspended`, which ends the attempt without using a retry. The same exception is raised
    if this code cannot read a stored value. The task then pauses, and tries again every minute.

    If you call the task function directly, without a worker, steps run their code, sleeps end immediately, and child
    tasks run in the calling process. Waits for signals time out, unless :func:`tenure.testing.signals` provides the
    signals.

    Sort a set before you run a step for each of its items, because its order differs between attempts.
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
        """Return a runner whose steps have their own retries and time limit.

        The error of the last try is stored, and you can catch it. If you set any option, the others default to three
        retries, a retry delay that doubles from one second up to one hour, and the task's ``retry_on``. A try that
        exceeds ``timeout`` fails with :class:`TimeoutError`. With a ``timeout``, a function that is not ``async`` runs
        in a separate thread. Python cannot interrupt that thread, so a function that exceeds its limit can delay the
        next steps.
        """
        options = dict(retries=retries, backoff=backoff, backoff_max=backoff_max, timeout=timeout, retry_on=retry_on)
        return _WithOptions(self, options)

    def restart(self, /, *args: Any, **kwargs: Any) -> NoReturn:
        """End the attempt, and start the task over with these arguments. It keeps its id and its idempotency key.

        The attempt's effects are committed, the task's steps and undo tasks are discarded, and running child tasks are
        cancelled. Signals that the task has not consumed are kept.
        """
        blocking(self._workflow().restart(args, kwargs))

    def patched(self, name: str) -> bool:
        """Return false if the task had already passed this point before the call was added to the code.

        Use it to change a workflow while tasks are in progress: ``if run.patched("fraud-check"): run.step(…)``. The
        answer is stored as a step with this name. It is false if earlier attempts have reached any step that this
        attempt has not reached yet, so use :meth:`patched_async` in a function with concurrent branches. Further calls
        with the same name return the same answer.
        """
        return blocking(self._workflow().patched(name))

    @must_await
    async def patched_async(self, name: str) -> bool:
        """The ``async`` variant of :meth:`patched`."""
        return await self._workflow().patched(name, is_async=True)

    def undone_value(self, default: Any = None) -> Any:
        """In the undo task of a step, return the value of that step, or the result of its only child task.

        Returns ``default`` if the step did not finish with a value, or if this task does not undo a step.
        """
        return blocking(self._workflow().undone_value(default))

    async def undone_value_async(self, default: Any = None) -> Any:
        """The ``async`` variant of :meth:`undone_value`."""
        return await self._workflow().undone_value(default, is_async=True)

    def sleep(self, name: str, duration: float | timedelta) -> None:
        """Sleep for a ``timedelta`` or a number of seconds, up to a year. The first attempt fixes the wake-up time."""
        blocking(self._workflow().sleep(name, duration))

    @must_await
    async def sleep_async(self, name: str, duration: float | timedelta) -> None:
        """The ``async`` variant of :meth:`sleep`."""
        await self._workflow().sleep(name, duration, is_async=True)

    def sleep_until(self, name: str, date: datetime) -> None:
        """Sleep until a ``datetime``. Without a time zone, it is interpreted as this machine's local time."""
        blocking(self._workflow().sleep(name, date))

    @must_await
    async def sleep_until_async(self, name: str, date: datetime) -> None:
        """The ``async`` variant of :meth:`sleep_until`."""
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
        """Wait for the signal with this name, and return the value that :meth:`tenure.Task.signal` sent.

        The signal may arrive before the wait starts. Returns ``default`` after ``timeout``, which is one year by
        default. The value must match ``type``, or the task pauses. If ``type`` is a dataclass, a model, an enum or a
        date, plain JSON is converted to that type.

        With ``of``, the wait consumes the next signal that has the name ``of``, such as a signal that was queued with
        :meth:`tenure.Task.send`.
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

    @must_await
    async def signal_async(
        self, name: str, timeout: Any = None, *, of: str | None = None, type: Any = Any, default: Any = None
    ) -> Any:
        """The ``async`` variant of :meth:`signal`."""
        return await self._workflow().signal(name, of, timeout, type, default, is_async=True)

    def first(
        self,
        name: str,
        /,
        *sources: str | Started[Any],
        timeout: float | timedelta | datetime | None = None,
        types: Mapping[str, Any] | None = None,
    ) -> First:
        """Wait for the first of up to 64 sources: signal names, and handles from :meth:`start` and :meth:`timer`.

        Every attempt sees the same winner. The other signals are not consumed, and the other child tasks keep running.
        ``types`` maps signal names to the ``type`` argument of :meth:`signal`. If the winner is a child task without a
        result, :class:`tenure.ChildFailed` is raised.

        A signal wins only once, but a finished child or timer can win every call that lists it. After ``timeout``, the
        winner's ``name`` is ``None``.
        """
        return blocking(self._workflow().first(name, sources, timeout, types or {}))

    @must_await
    async def first_async(
        self,
        name: str,
        /,
        *sources: str | Started[Any],
        timeout: float | timedelta | datetime | None = None,
        types: Mapping[str, Any] | None = None,
    ) -> First:
        """The ``async`` variant of :meth:`first`."""
        return await self._workflow().first(name, sources, timeout, types or {}, is_async=True)

    def timer(self, name: str, end: float | timedelta | datetime) -> Started[None]:
        """Start a timer for a duration or until a ``datetime``, and return a handle without waiting."""
        return blocking(self._workflow().timer(name, end))

    @must_await
    async def timer_async(self, name: str, end: float | timedelta | datetime) -> Started[None]:
        """The ``async`` variant of :meth:`timer`."""
        return await self._workflow().timer(name, end, is_async=True)

    def start(
        self, name: str, child: Call[T], /, *, undo: Call[Any] | None = None, **options: Unpack[TaskOptions]
    ) -> Started[T]:
        """Submit a child task as :meth:`call` does, but return a handle without waiting.

        The child is cancelled if this task ends first. For a child that outlives this task, use :meth:`spawn`.
        """
        return blocking(self._workflow().start(name, child, undo, options))

    @must_await
    async def start_async(
        self, name: str, child: Call[T], /, *, undo: Call[Any] | None = None, **options: Unpack[TaskOptions]
    ) -> Started[T]:
        """The ``async`` variant of :meth:`start`."""
        return await self._workflow().start(name, child, undo, options, is_async=True)

    def spawn(self, name: str, call: Call[Any], /, **options: Unpack[TaskOptions]) -> str:
        """Submit an independent task once, as a step, and return its id.

        That task keeps running however this task ends. Its idempotency key is :meth:`tenure.Attempt.key_of` the step,
        or a hash of that if it exceeds 512 bytes. The options are the same as for :func:`tenure.task`.

        A replay that repeats this step finds the earlier task, and another input is refused. Rename the step to submit
        other work.
        """
        return blocking(self._workflow().spawn(name, call, options))

    @must_await
    async def spawn_async(self, name: str, call: Call[Any], /, **options: Unpack[TaskOptions]) -> str:
        """The ``async`` variant of :meth:`spawn`."""
        return await self._workflow().spawn(name, call, options, is_async=True)

    def call(self, name: str, child: Call[T], /, *, undo: Call[Any] | None = None, **options: Unpack[TaskOptions]) -> T:
        """Run a call such as ``pack.with_args(item)`` as a child task, wait for it, and return its result.

        Raises :class:`tenure.ChildFailed` if the child has no result. The child is cancelled if this task ends first.
        ``undo`` works as in :meth:`step`, and the options are the same as for :func:`tenure.task`.
        """
        return blocking(self._workflow().call(name, child, undo, options))

    @must_await
    async def call_async(
        self, name: str, child: Call[T], /, *, undo: Call[Any] | None = None, **options: Unpack[TaskOptions]
    ) -> T:
        """The ``async`` variant of :meth:`call`."""
        return await self._workflow().call(name, child, undo, options, is_async=True)

    @overload
    def map(
        self,
        name: str,
        kind: str,
        inputs: Iterable[Any],
        /,
        *,
        undo: Call[Any] | None = None,
        return_exceptions: bool = False,
        **options: Unpack[TaskOptions],
    ) -> list[Any]: ...

    @overload
    def map(
        self,
        name: str,
        calls: Iterable[Call[T]],
        /,
        *,
        undo: Call[Any] | None = None,
        return_exceptions: Literal[False] = False,
        **options: Unpack[TaskOptions],
    ) -> list[T]: ...

    @overload
    def map(
        self,
        name: str,
        kind: Callable[[A], Coroutine[Any, Any, T]],
        inputs: Iterable[A],
        /,
        *,
        undo: Call[Any] | None = None,
        return_exceptions: Literal[False] = False,
        **options: Unpack[TaskOptions],
    ) -> list[T]: ...

    @overload
    def map(
        self,
        name: str,
        kind: Callable[[A], T],
        inputs: Iterable[A],
        /,
        *,
        undo: Call[Any] | None = None,
        return_exceptions: Literal[False] = False,
        **options: Unpack[TaskOptions],
    ) -> list[T]: ...

    @overload
    def map(
        self,
        name: str,
        calls: Iterable[Call[T]],
        /,
        *,
        undo: Call[Any] | None = None,
        return_exceptions: bool,
        **options: Unpack[TaskOptions],
    ) -> list[T | ChildFailed]: ...

    @overload
    def map(
        self,
        name: str,
        kind: Callable[[A], Coroutine[Any, Any, T]],
        inputs: Iterable[A],
        /,
        *,
        undo: Call[Any] | None = None,
        return_exceptions: bool,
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
        return_exceptions: bool,
        **options: Unpack[TaskOptions],
    ) -> list[T | ChildFailed]: ...

    def map(
        self,
        name: str,
        kind: Any,
        inputs: Any = None,
        /,
        *,
        undo: Any = None,
        return_exceptions: bool = False,
        **options: Any,
    ) -> list[Any]:
        """Run a child task for each input or :class:`tenure.Call`, and wait until all of them have finished.

        Returns the results in order, or raises the :class:`tenure.ChildFailed` of the first child that has no result.
        With ``return_exceptions``, such errors are items of the list instead. A step can have up to 100,000 children.
        Every attempt must pass the same inputs, in any order; different inputs pause the task. The other arguments are
        the same as for :meth:`call`.
        """
        return blocking(self._workflow().map(name, kind, inputs, undo, options, raises=not return_exceptions))

    @overload
    async def map_async(
        self,
        name: str,
        kind: str,
        inputs: Iterable[Any],
        /,
        *,
        undo: Call[Any] | None = None,
        return_exceptions: bool = False,
        **options: Unpack[TaskOptions],
    ) -> list[Any]: ...

    @overload
    async def map_async(
        self,
        name: str,
        calls: Iterable[Call[T]],
        /,
        *,
        undo: Call[Any] | None = None,
        return_exceptions: Literal[False] = False,
        **options: Unpack[TaskOptions],
    ) -> list[T]: ...

    @overload
    async def map_async(
        self,
        name: str,
        kind: Callable[[A], Coroutine[Any, Any, T]],
        inputs: Iterable[A],
        /,
        *,
        undo: Call[Any] | None = None,
        return_exceptions: Literal[False] = False,
        **options: Unpack[TaskOptions],
    ) -> list[T]: ...

    @overload
    async def map_async(
        self,
        name: str,
        kind: Callable[[A], T],
        inputs: Iterable[A],
        /,
        *,
        undo: Call[Any] | None = None,
        return_exceptions: Literal[False] = False,
        **options: Unpack[TaskOptions],
    ) -> list[T]: ...

    @overload
    async def map_async(
        self,
        name: str,
        calls: Iterable[Call[T]],
        /,
        *,
        undo: Call[Any] | None = None,
        return_exceptions: bool,
        **options: Unpack[TaskOptions],
    ) -> list[T | ChildFailed]: ...

    @overload
    async def map_async(
        self,
        name: str,
        kind: Callable[[A], Coroutine[Any, Any, T]],
        inputs: Iterable[A],
        /,
        *,
        undo: Call[Any] | None = None,
        return_exceptions: bool,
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
        return_exceptions: bool,
        **options: Unpack[TaskOptions],
    ) -> list[T | ChildFailed]: ...

    @must_await
    async def map_async(
        self,
        name: str,
        kind: Any,
        inputs: Any = None,
        /,
        *,
        undo: Any = None,
        return_exceptions: bool = False,
        **options: Any,
    ) -> list[Any]:
        """The ``async`` variant of :meth:`map`."""
        return await self._workflow().map(
            name, kind, inputs, undo, options, raises=not return_exceptions, is_async=True
        )


__all__ = ["StepRunner"]
