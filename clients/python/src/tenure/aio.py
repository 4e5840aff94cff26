"""The client for ``async`` code.

It wraps the blocking :class:`tenure.Client`, and runs each call in a thread, so that the event loop stays free. There
are three thread pools, so that slow calls do not delay quick ones: for short requests, for actors, and for long waits.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Coroutine, Iterable
from datetime import datetime, timedelta
from functools import partial
from typing import TYPE_CHECKING, Any, TypeVar, overload

from ._calls.changes import Changes
from ._calls.options import SubmitOptions, TaskOptions
from ._calls.signatures import takes
from ._calls.status import TaskStatus
from ._forms.resources import Resources
from ._http.polling import Steps, ready_in
from ._http.threads import Acquisition, Pool, acquisition
from ._submission.foreign import ForeignTask
from ._submission.overloads import SubmitAsync, typed_as
from .actors import Actor, ActorView
from .attempts import Wait
from .batch._outputs import pieces
from .batch.async_jobs import AsyncJob
from .batch.history import History, HistoryFilter
from .batch.views import JobStatus
from .client import Client
from .coordination.barriers import AsyncBarrier
from .coordination.counters import AsyncCounter
from .coordination.elections import AsyncElection, AsyncLeadership
from .coordination.groups import AsyncGroup
from .coordination.guards import AsyncGuard, AsyncSession, claiming
from .coordination.once import AsyncOnce
from .coordination.queues import AsyncQueue
from .coordination.semaphores import AsyncSemaphore
from .kv import AsyncKv
from .schedules import Schedule, ScheduleOptions
from .sessions import Session
from .shards import AsyncShards
from .steps.views import Step
from .submitted import _ABSENT, Task
from .tasks import Call

if TYPE_CHECKING:
    from typing_extensions import Self, Unpack

T = TypeVar("T")


class AsyncClient:
    """An asynchronous client for a Tenure cluster.

    It provides the methods of :class:`tenure.Client` as coroutines that do not block the event loop. To get the result
    of a :class:`tenure.Task`, ``await`` the task. Its blocking methods warn if they are called in an event loop.

    The client's timeout includes the wait behind other requests, except while the cluster is answering those.
    """

    def __init__(self, client: Client | None = None) -> None:
        if client and isinstance(client, (str, list, tuple)):
            raise TypeError("AsyncClient takes a Client, not addresses; use AsyncClient(tenure.Client(ADDRESSES))")
        self._client = client or Client()
        self._own_client = client is None
        self._pool = Pool(REQUESTS, "tenure-client")
        self._call = self._pool.call
        # A call keeps its thread until the reply, and must not hold up the other requests.
        self._actor_pool = Pool(ACTOR_REQUESTS, "tenure-actors")
        self._wait_pool = Pool(WAITS, "tenure-waits")

    @property
    def kv(self) -> AsyncKv:
        """The key-value store of the cluster."""
        return AsyncKv(self._client.kv, self._pool)

    @property
    def schedules(self) -> AsyncSchedules:
        """The schedules of the cluster."""
        # Storing this in an attribute would create a reference cycle, which keeps a dropped client's threads alive.
        return AsyncSchedules(self)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Close the underlying client, unless the caller supplied it.

        Like a :class:`tenure.Client`, this client still works afterwards, as in an application's next lifespan.
        """
        if self._own_client:
            await self._call(self._client.close)
        for pool in (self._pool, self._actor_pool, self._wait_pool):
            pool.close()

    @typed_as(SubmitAsync)
    @takes("kind", options=SubmitOptions)
    async def submit(self, *args: Any, **named: Any) -> Task[Any]:
        """Submit a task, as :meth:`tenure.Client.submit` does."""
        return _for_async(await self._call(self._client.submit, *args, **named))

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
        task = await self._call(lambda: self._client.signal_with_start(kind, name, value, key=key, id=id, **options))
        return _for_async(task)

    @overload
    def task(self, id: str, *, of: Callable[..., Coroutine[Any, Any, T]]) -> Task[T]: ...

    @overload
    def task(self, id: str, *, of: Callable[..., T]) -> Task[T]: ...

    @overload
    def task(self, id: str, *, of: ForeignTask | None = None) -> Task[Any]: ...

    def task(self, id: str, *, of: Callable[..., Any] | ForeignTask | None = None) -> Task[Any]:
        """Return a handle for a task that exists, as :meth:`tenure.Client.task` does."""
        return _for_async(self._client.task(id, of=of))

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
        return await (task if timeout is None else task._result_off_loop(await self._end(task, timeout)))

    async def status(self, task: Task | str) -> TaskStatus:
        """Return the state of a task and its history."""
        return await self._call(self._task(task).status)

    async def find_task(self, key: str) -> TaskStatus | None:
        """Return the status of the task with this key, as :meth:`tenure.Client.find_task` does."""
        return await self._call(self._client.find_task, key)

    async def find_work(self, key: str) -> Task | None:
        """Return a handle for the newest task with this key, as :meth:`tenure.Client.find_work` does."""
        task = await self._call(self._client.find_work, key)
        return task and _for_async(task)

    async def task_by_key(self, key: str) -> Task:
        """Return a handle for the task with this key, as :meth:`tenure.Client.task_by_key` does."""
        return _for_async(await self._call(self._client.task_by_key, key))

    async def signal(self, task: Task | str, name: str, value: Any = None) -> None:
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
        repeat_steps: str | Iterable[str] = (),
        resources: Resources | None = None,
        **changes: Unpack[Changes],
    ) -> Task:
        """Run a dead task again, as :meth:`tenure.Task.replay` does."""
        replay = self._task(task).replay
        new = await self._call(
            replay,
            from_step=from_step,
            keep_steps=keep_steps,
            repeat_steps=repeat_steps,
            resources=resources,
            **changes,
        )
        return _for_async(new)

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
    async def schedule(self, name: str, kind: Callable[..., object], /, *args: Any, **named: Any) -> Schedule: ...

    @takes("name", "kind", options=ScheduleOptions)
    async def schedule(self, *args: Any, **named: Any) -> Schedule:
        """Add or replace a schedule, as :meth:`tenure.Client.schedule` does."""
        return await self._call(self._client.schedule, *args, **named)

    def job(self, name: str) -> AsyncJob:
        """Return a new handle for the job with this name."""
        return AsyncJob(self, name)

    async def jobs(self) -> tuple[JobStatus, ...]:
        """Return all jobs, sorted by name."""
        return await self._call(lambda: tuple(self._client.jobs()))

    def session(self, ttl: float | timedelta = 6.0, label: str = "python") -> Acquisition[AsyncSession]:
        """Open a session, as :meth:`tenure.Client.session` does."""
        return acquisition(lambda: self._client.session(ttl, label), Session.close, AsyncSession)

    def lock(
        self,
        name: str,
        *,
        wait: float | timedelta | None = 0.0,
        shared: bool = False,
        ttl: float | timedelta = 6.0,
        session: AsyncSession | None = None,
    ) -> Acquisition[AsyncGuard]:
        """Acquire a lock, as :meth:`tenure.Client.lock` does. Cancelling the wait withdraws the claim."""
        return claiming(AsyncGuard, self._client.lock, name, wait=wait, shared=shared, ttl=ttl, session=session)

    def election(self, name: str) -> AsyncElection:
        """Return the election with this name."""
        return AsyncElection(self._client.election(name), self._pool)

    def elect(
        self,
        name: str,
        value: str = "",
        *,
        wait: float | timedelta | None = 0.0,
        ttl: float | timedelta = 6.0,
        session: AsyncSession | None = None,
    ) -> Acquisition[AsyncLeadership]:
        """Become the leader of an election, as :meth:`tenure.Client.elect` does."""
        return self.election(name).campaign(value, wait=wait, ttl=ttl, session=session)

    async def leader(self, name: str) -> str | None:
        """Return the value that an election's leader has published, or ``None`` if there is no leader."""
        return await self._call(self._client.leader, name)

    def group(self, name: str) -> AsyncGroup:
        """Return the group with this name."""
        return AsyncGroup(self._client.group(name), self._pool)

    def semaphore(self, name: str, limit: int) -> AsyncSemaphore:
        """Return a semaphore with ``limit`` permits."""
        return AsyncSemaphore(self._client.semaphore(name, limit))

    def barrier(self, name: str, parties: int) -> AsyncBarrier:
        """Return a barrier that opens when this number of parties are waiting."""
        return AsyncBarrier(self._client.barrier(name, parties))

    def queue(self, name: str) -> AsyncQueue:
        """Return the queue with this name."""
        return AsyncQueue(self._client.queue(name), self._pool)

    def once(self, name: str) -> AsyncOnce:
        """Return the one-time work with this name."""
        return AsyncOnce(self._client.once(name), self._pool)

    def counter(self, name: str) -> AsyncCounter:
        """Return a counter."""
        return AsyncCounter(self._client.counter(name), self._pool)

    def shards(self, name: str, count: int) -> AsyncShards:
        """Return the set of shards with this name, as :meth:`tenure.Client.shards` does."""
        return AsyncShards(self._client.shards(name, count), self._pool)

    def actor(self, kind: str, key: str) -> AsyncActor:
        """Return the durable actor with this actor type and key."""
        return AsyncActor(self._client.actor(kind, key), self._actor_pool)

    def _task(self, task: Task | str) -> Task:
        return self._client.task(task) if isinstance(task, str) else task

    async def _end(self, task: Task, timeout: float | None) -> Any:
        # Returns the task's description once it has finished. If the caller is an attempt, `Wait` lends its slot to the
        # worker meanwhile. `task._end` polls the cluster, and yields exactly one real value.
        with Wait(task.id):
            [view] = [view async for view in self._ready(task._end(timeout))]
        return view

    async def _output(self, task: Task, stream: str, timeout: float | None) -> AsyncIterator[bytes]:
        async for piece in self._ready(pieces(task._http, await self._end(task, timeout), stream)):
            yield piece

    def _ready(self, steps: Steps[T]) -> AsyncIterator[T]:
        # `steps` is a blocking iterator of long polls. It advances in the pool, and only its real values are yielded.
        return ready_in(self._wait_pool.get(), steps)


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
        return _for_async(await self._call(self._schedules.run, name))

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

    def __init__(self, actor: Actor, pool: Pool) -> None:
        self._actor = actor
        self._run, self._run_within = pool.call, pool.call_within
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
        call = partial(self._actor.call, message, once=once, keep=keep, timeout=timeout)
        return await self._run_within(timeout, call)

    async def send(
        self,
        message: Any,
        *,
        once: str | None = None,
        keep: float | timedelta | None = None,
        timeout: float | timedelta | None = None,
    ) -> str:
        """Store a message in the mailbox and return its id."""
        send = partial(self._actor.send, message, once=once, keep=keep, timeout=timeout)
        return await self._run_within(timeout, send)

    async def state(self, default: Any = None, *, version: int | None = None) -> Any:
        """Return the stored state, or ``default`` if there is none."""
        return await self._run(self._actor.state, default, version=version)

    async def inspect(self) -> ActorView:
        """Return the state, the timers, the length of the mailbox and the host."""
        return await self._run(self._actor.inspect)

    async def remove(self) -> bool:
        """Remove the state, the timers and the waiting messages. Returns false if there were none."""
        return await self._run(self._actor.remove)


def _for_async(task: Task[T]) -> Task[T]:
    """Mark a handle as coming from this client, so that its blocking methods warn in an event loop."""
    task._is_for_async = True
    return task


#: The number of short requests that one client has in flight.
REQUESTS = 8

#: The number of requests to actors that one client has in flight.
ACTOR_REQUESTS = 64

#: The number of long waits and transfers that one client has in flight. Further ones take turns with them.
WAITS = 64

__all__ = ["AsyncActor", "AsyncClient", "AsyncSchedules"]
