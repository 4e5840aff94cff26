"""Tasks, jobs, schedules and durable actors for ``async`` code."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from datetime import datetime, timedelta
from functools import partial
from typing import TYPE_CHECKING, Any, TypeVar, overload

from ._calls.changes import Changes
from ._calls.options import SubmitOptions, TaskOptions
from ._calls.signatures import takes
from ._fork import PerProcess
from ._forms.resources import Resources
from ._http.polling import Steps, ready_in
from ._submission.foreign import ForeignTask
from .actors import Actor, ActorView
from .attempts import Wait
from .batch.async_jobs import AsyncJob
from .batch.history import History, HistoryFilter
from .batch.outputs import pieces
from .batch.views import JobStatus
from .client import Client
from .schedules import Schedule, ScheduleOptions
from .steps.views import Step
from .submitted import _ABSENT, Task
from .tasks import Call

if TYPE_CHECKING:
    from typing_extensions import ParamSpec, Self, TypeVarTuple, Unpack

    P = ParamSpec("P")
    Ts = TypeVarTuple("Ts")
T = TypeVar("T")


class AsyncClient:
    """An asynchronous client for tasks, jobs, schedules and actors.

    It provides the methods of :class:`tenure.Client` as coroutines that do not block the event loop. To get the result
    of a :class:`tenure.Task`, ``await`` the task.
    """

    def __init__(self, client: Client | None = None) -> None:
        self._client = client or Client()
        self._own_client = client is None
        self._pool = PerProcess(lambda: ThreadPoolExecutor(8, thread_name_prefix="tenure-client"))
        # A call keeps its thread until the reply, and must not hold up the other requests.
        self._actor_pool = PerProcess(lambda: ThreadPoolExecutor(ACTOR_REQUESTS, thread_name_prefix="tenure-actors"))
        self._wait_pool = PerProcess(lambda: ThreadPoolExecutor(WAITS, thread_name_prefix="tenure-waits"))

    @property
    def schedules(self) -> AsyncSchedules:
        """The schedules of the cluster."""
        # As an attribute, this would be a cycle, which keeps the threads of a dropped client.
        return AsyncSchedules(self)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Close the underlying client, unless the caller supplied it."""
        if self._own_client:
            await self._call(self._client.close)
        self._pool.get().shutdown(wait=False)
        self._actor_pool.get().shutdown(wait=False)
        self._wait_pool.get().shutdown(wait=False)

    @overload
    async def submit(self, kind: str, *args: Any, **options: Unpack[SubmitOptions]) -> Task[Any]: ...

    @overload
    async def submit(self, kind: Call[T], **options: Unpack[SubmitOptions]) -> Task[T]: ...

    @overload
    async def submit(
        self,
        kind: Callable[[Unpack[Ts]], Coroutine[Any, Any, T]],
        /,
        *args: Unpack[Ts],
        **options: Unpack[SubmitOptions],
    ) -> Task[T]: ...

    @overload
    async def submit(
        self, kind: Callable[P, Coroutine[Any, Any, T]], /, *args: P.args, **kwargs: P.kwargs
    ) -> Task[T]: ...

    @overload
    async def submit(
        self,
        kind: Callable[[Unpack[Ts]], T],
        /,
        *args: Unpack[Ts],
        **options: Unpack[SubmitOptions],
    ) -> Task[T]: ...

    @overload
    async def submit(self, kind: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Task[T]: ...

    @takes("kind", options=SubmitOptions)  # type: ignore[misc]
    async def submit(self, *args: Any, **named: Any) -> Task[Any]:
        """Submit a task, as :meth:`tenure.Client.submit` does."""
        return await self._call(self._client.submit, *args, **named)

    @overload
    async def signal_with_start(
        self,
        kind: Call[T],
        name: str,
        value: Any = None,
        *,
        key: str,
        id: str | None = None,
        **options: Unpack[TaskOptions],
    ) -> Task[T]: ...

    @overload
    async def signal_with_start(
        self,
        kind: Callable[[], Coroutine[Any, Any, T]],
        name: str,
        value: Any = None,
        *,
        key: str,
        id: str | None = None,
        **options: Unpack[TaskOptions],
    ) -> Task[T]: ...

    @overload
    async def signal_with_start(
        self,
        kind: Callable[[], T],
        name: str,
        value: Any = None,
        *,
        key: str,
        id: str | None = None,
        **options: Unpack[TaskOptions],
    ) -> Task[T]: ...

    @overload
    async def signal_with_start(
        self,
        kind: str | ForeignTask,
        name: str,
        value: Any = None,
        *,
        key: str,
        id: str | None = None,
        **options: Unpack[TaskOptions],
    ) -> Task[Any]: ...

    async def signal_with_start(
        self, kind: Any, name: str, value: Any = None, *, key: str, id: str | None = None, **options: Any
    ) -> Task[Any]:
        """Send a signal to the task with this key or start one, as :meth:`tenure.Client.signal_with_start` does."""
        return await self._call(lambda: self._client.signal_with_start(kind, name, value, key=key, id=id, **options))

    @overload
    def task(self, id: str, *, of: Callable[..., Coroutine[Any, Any, T]]) -> Task[T]: ...

    @overload
    def task(self, id: str, *, of: Callable[..., T]) -> Task[T]: ...

    @overload
    def task(self, id: str, *, of: ForeignTask | None = None) -> Task[Any]: ...

    def task(self, id: str, *, of: Callable[..., Any] | ForeignTask | None = None) -> Task[Any]:
        """Return a handle for a task that exists, as :meth:`tenure.Client.task` does."""
        return self._client.task(id, of=of)

    @overload
    async def result(
        self, id: str, timeout: float | None = None, *, of: Callable[..., Coroutine[Any, Any, T]]
    ) -> T: ...

    @overload
    async def result(self, id: str, timeout: float | None = None, *, of: Callable[..., T]) -> T: ...

    @overload
    async def result(self, id: str, timeout: float | None = None, *, of: ForeignTask | None = None) -> Any: ...

    async def result(
        self, id: str, timeout: float | None = None, *, of: Callable[..., Any] | ForeignTask | None = None
    ) -> Any:
        """Wait for a task and return its result, as :meth:`tenure.Client.result` does."""
        task = self.task(id, of=of)
        return await task if timeout is None else task._result_of(await self._end(task, timeout))

    async def status(self, task: Task | str) -> Any:
        """Return the state of a task and its history."""
        return await self._call(self._task(task).status)

    async def find_task(self, key: str) -> Any | None:
        """Return the status of the task with this key, as :meth:`tenure.Client.find_task` does."""
        return await self._call(self._client.find_task, key)

    async def find_work(self, key: str) -> Task | None:
        """Return a handle for the newest task with this key, as :meth:`tenure.Client.find_work` does."""
        return await self._call(self._client.find_work, key)

    async def task_by_key(self, key: str) -> Task:
        """Return a handle for the task with this key, as :meth:`tenure.Client.task_by_key` does."""
        return await self._call(self._client.task_by_key, key)

    async def signal(self, task: Task | str, name: str, value: Any) -> None:
        """Send a signal to a task, as :meth:`tenure.Task.signal` does."""
        await self._call(self._task(task).signal, name, value)

    async def send(self, task: Task | str, name: str, value: Any = None, *, id: str | None = None) -> None:
        """Add a signal to the queue of a task, as :meth:`tenure.Task.send` does."""
        await self._call(self._task(task).send, name, value, id=id)

    async def resume(
        self,
        task: Task | str,
        *,
        step: str | None = None,
        value: Any = _ABSENT,
        rerun: bool = False,
        input: Any = _ABSENT,
        restart: bool = False,
        result: Any = _ABSENT,
    ) -> None:
        """End the pause of a task, as :meth:`tenure.Task.resume` does."""
        resume = self._task(task).resume
        await self._call(resume, step=step, value=value, rerun=rerun, input=input, restart=restart, result=result)

    async def skip(self, task: Task | str, name: str) -> None:
        """End a task's wait immediately, as :meth:`tenure.Task.skip` does."""
        await self._call(self._task(task).skip, name)

    async def steps(self, task: Task | str) -> list[Step]:
        """Return the steps of a task, as :meth:`tenure.Task.steps` does."""
        return await self._call(self._task(task).steps)

    async def cancel(self, task: Task | str, reason: str = "") -> None:
        """Cancel a task. If it has already finished, it keeps its result, and this method raises an error."""
        await self._call(self._task(task).cancel, reason)

    async def replay(
        self,
        task: Task | str,
        *,
        from_step: str | None = None,
        keep_steps: str | Iterable[str] = (),
        resources: Resources | None = None,
        **changes: Unpack[Changes],
    ) -> Task:
        """Run a dead task again, as :meth:`tenure.Task.replay` does."""
        replay = self._task(task).replay
        return await self._call(replay, from_step=from_step, keep_steps=keep_steps, resources=resources, **changes)

    async def history(self, *, limit: int = 100, **wanted: Unpack[HistoryFilter]) -> History:
        """Search the history of finished tasks, as :meth:`tenure.Client.history` does."""
        return await self._call(self._client.history, limit=limit, **wanted)

    def stdout(self, task: Task | str, timeout: float | None = None) -> AsyncIterator[bytes]:
        """Yield the whole output of a command, as :meth:`tenure.Task.stdout` does."""
        return self._output(self._task(task), "stdout", timeout)

    def stderr(self, task: Task | str, timeout: float | None = None) -> AsyncIterator[bytes]:
        """Yield the stderr of a command, as :meth:`tenure.Task.stderr` does."""
        return self._output(self._task(task), "stderr", timeout)

    @overload
    async def schedule(
        self, name: str, kind: str | Call[Any] | ForeignTask, *args: Any, **options: Unpack[ScheduleOptions]
    ) -> Schedule: ...

    @overload
    async def schedule(
        self, name: str, kind: Callable[[Unpack[Ts]], object], /, *args: Unpack[Ts], **options: Unpack[ScheduleOptions]
    ) -> Schedule: ...

    @takes("name", "kind", options=ScheduleOptions)  # type: ignore[misc]
    async def schedule(self, *args: Any, **named: Any) -> Schedule:
        """Add or replace a schedule, as :meth:`tenure.Client.schedule` does."""
        return await self._call(self._client.schedule, *args, **named)

    def job(self, name: str) -> AsyncJob:
        """Return a new handle for the job with this name."""
        return AsyncJob(self, name)

    async def jobs(self) -> tuple[JobStatus, ...]:
        """Return all jobs, sorted by name."""
        return await self._call(lambda: tuple(self._client.jobs()))

    def actor(self, kind: str, key: str) -> AsyncActor:
        """Return the durable actor with this actor type and key."""
        return AsyncActor(self._client.actor(kind, key), self._actor_pool)

    def _task(self, task: Task | str) -> Task:
        return self._client.task(task) if isinstance(task, str) else task

    async def _end(self, task: Task, timeout: float | None) -> Any:
        with Wait(task.id):
            [view] = [view async for view in self._ready(task._end(timeout))]
        return view

    async def _output(self, task: Task, stream: str, timeout: float | None) -> AsyncIterator[bytes]:
        async for piece in self._ready(pieces(task._http, await self._end(task, timeout), stream)):
            yield piece

    def _ready(self, steps: Steps[T]) -> AsyncIterator[T]:
        return ready_in(self._wait_pool.get(), steps)

    async def _call(self, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
        call = partial(function, *args, **kwargs)
        # The threads are not those of the loop, which other code may need meanwhile.
        return await asyncio.get_running_loop().run_in_executor(self._pool.get(), copy_context().run, call)


class AsyncSchedules:
    """The schedules of a cluster, with the methods of :class:`tenure.Schedules` as coroutines."""

    def __init__(self, client: AsyncClient) -> None:
        self._call = client._call
        self._schedules = client._client.schedules

    async def list(self) -> tuple[Schedule, ...]:
        """Return all schedules, sorted by name."""
        return await self._call(lambda: tuple(self._schedules.list()))

    async def get(self, name: str) -> Schedule | None:
        """Return a schedule, or ``None`` if it does not exist."""
        return await self._call(self._schedules.get, name)

    async def next(self, name: str, count: int = 5) -> tuple[datetime, ...]:
        """Return the next scheduled times."""
        return await self._call(self._schedules.next, name, count)

    async def run(self, name: str) -> Task:
        """Submit the schedule's task immediately."""
        return await self._call(self._schedules.run, name)

    async def pause(self, name: str) -> Schedule:
        """Pause a schedule until it is resumed."""
        return await self._call(self._schedules.pause, name)

    async def resume(self, name: str) -> Schedule:
        """Resume a paused schedule from its next scheduled time."""
        return await self._call(self._schedules.resume, name)

    async def remove(self, name: str) -> bool:
        """Remove a schedule. Returns false if it did not exist."""
        return await self._call(self._schedules.remove, name)


class AsyncActor:
    """A durable actor, with the methods of :class:`tenure.Actor` as coroutines.

    If you cancel a coroutine, its message may still take effect.
    """

    def __init__(self, actor: Actor, pool: PerProcess[ThreadPoolExecutor]) -> None:
        self._actor = actor
        self._pool = pool
        self.kind = actor.kind
        self.key = actor.key

    async def call(
        self,
        message: Any,
        *,
        once: str | None = None,
        keep: float | timedelta | None = None,
        timeout: float | timedelta | None = None,
    ) -> Any:
        """Send a message and return the reply."""
        return await self._run(self._actor.call, message, once=once, keep=keep, timeout=timeout)

    async def send(
        self,
        message: Any,
        *,
        once: str | None = None,
        keep: float | timedelta | None = None,
        timeout: float | timedelta | None = None,
    ) -> str:
        """Store a message in the mailbox and return its id."""
        return await self._run(self._actor.send, message, once=once, keep=keep, timeout=timeout)

    async def state(self, default: Any = None, *, version: int | None = None) -> Any:
        """Return the stored state, or ``default`` if there is none."""
        return await self._run(self._actor.state, default, version=version)

    async def inspect(self) -> ActorView:
        """Return the state, the timers, the length of the mailbox and the host."""
        return await self._run(self._actor.inspect)

    async def remove(self) -> bool:
        """Remove the state, the timers and the waiting messages. Returns false if there were none."""
        return await self._run(self._actor.remove)

    async def _run(self, function: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
        return await asyncio.wrap_future(self._pool.get().submit(function, *args, **kwargs))


#: The number of requests to actors that one client has in flight. The timeout of a further one begins with its turn.
ACTOR_REQUESTS = 64

#: The number of long waits and transfers that one client has in flight. Further ones take turns with them.
WAITS = 64

__all__ = ["AsyncActor", "AsyncClient", "AsyncJob", "AsyncSchedules"]
