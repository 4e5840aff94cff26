"""The client of a cluster: tasks, jobs, schedules, keys, coordination primitives and actors.

Most methods only create a handle, such as ``Task``, ``Job`` or ``Election``, that shares the client's HTTP transport.

``submit`` and ``schedule`` receive the task's arguments mixed with options, so they take ``*args`` and ``**named``, and
declare their real parameters with ``takes``. The ``pop_`` functions remove the task type and the options. ``call_of``
turns the rest into a ``Call``, a task type with its arguments, and ``describe`` turns that into a request body.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Iterable, Iterator, Sequence
from datetime import timedelta
from typing import TYPE_CHECKING, Any, TypeVar, overload
from urllib.parse import quote

from ._attempt.context import refuse_outside_step
from ._base.tokens import Hidden
from ._calls.options import SubmitOptions, TaskOptions
from ._calls.signatures import takes
from ._calls.status import TaskStatus
from ._ends import Ends
from ._forms.fields import check_options, record
from ._forms.resources import Resources
from ._futures import Futures, shared_options
from ._http import Transport
from ._http.find import find
from ._submission.describe import call_of, describe, describe_hook, pop_first, pop_options
from ._submission.foreign import ForeignTask, adapt
from ._submission.functions import function_of
from ._submission.once_keys import submit_once
from ._submission.overloads import Submit, typed_as
from ._submission.signals import describe_signal, signal_or_start
from .actors import Actor, Actors
from .batch.history import History, HistoryFilter, newest_with_key, search
from .batch.jobs import Job
from .batch.views import JobStatus, status_of
from .coordination._claims import this_process
from .coordination._primitive import Primitive
from .coordination.barriers import Barrier
from .coordination.counters import Counter
from .coordination.elections import Election, Leadership
from .coordination.groups import Group
from .coordination.once import Once
from .coordination.queues import Queue
from .coordination.registrations import Registration
from .coordination.semaphores import Semaphore
from .errors import NotFound
from .kv import Kv
from .schedules import Schedule, ScheduleOptions, Schedules, describe_schedule, with_project_zone
from .sessions import Guard, Session
from .shards import ShardMembership, Shards, ShardSetRow
from .submitted import Task
from .tasks import Call, DefaultClient, as_task

if TYPE_CHECKING:
    from typing_extensions import Self, Unpack

A = TypeVar("A")
T = TypeVar("T")


class Client:
    """A client for a Tenure cluster. It is thread-safe, and works in both processes after a ``fork``.

    Without arguments, it finds the cluster as the command line does: through ``TENURE_NODES``, the context selected
    with ``tenure context``, or ``tenure dev`` on this machine. If a node dies, requests fail over to another node.

    A request keeps trying for ``timeout`` seconds, and then raises :class:`Unavailable`. That does not limit a wait,
    such as for a result. A client that has found ``tenure dev`` finds it again after a restart. If that cluster is then
    empty, the old handles and locks stop working, and a stored task id refers to the new cluster.
    """

    def __init__(
        self,
        nodes: str | Sequence[str] | None = None,
        *,
        token: str | None = None,
        ca: str | None = None,
        context: str | None = None,
        timeout: float = 10.0,
    ) -> None:
        # `Hidden` is a string that does not show its value in a `repr`.
        token = token and Hidden(token)
        self._http = Transport(
            find(nodes, token=token, ca=ca, context=context), timeout, is_default=not (nodes or context)
        )
        # Waits for many tasks to finish with few threads.
        self._ends = Ends(self._http)
        # The open sessions, and the memberships in sets of shards and in groups, which `close` ends.
        self._sessions: set[Session] = set()
        self._memberships: set[ShardMembership] = set()
        self._registrations: set[Registration] = set()
        self.actors = Actors(self._http)
        self.kv = Kv(self._http)
        self.schedules = Schedules(self._ends)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """End all sessions, which releases their locks and removes their keys, and close the connections.

        Shards that have not been released are lost immediately, and move to other members once their session expires.
        """
        for membership in tuple(self._memberships):
            membership._close()
        for registration in tuple(self._registrations):
            registration.leave()
        for session in tuple(self._sessions):
            session.close()
        self._http.close()

    @property
    def nodes(self) -> tuple[str, ...]:
        """The HTTP addresses of the nodes."""
        return self._http.place.nodes

    # ---- tasks ----

    @typed_as(Submit)
    @takes("kind", options=SubmitOptions)
    def submit(self, *args: Any, **named: Any) -> Task[Any]:
        """Submit a task and return a handle for it. Pass a function, a :class:`tenure.Call` or a task type.

        Keyword arguments that are not options are passed to the function. If one of its parameters has the name of an
        option, use :meth:`tenure.TaskFunction.with_args`. Durations are numbers of seconds or ``timedelta`` objects. If
        no worker runs the task type yet, the task waits.

        * ``timeout``: the time limit for each attempt.
        * ``retries``: the number of further attempts after failures. ``tenure.FOREVER`` means no limit.
        * ``backoff``, ``backoff_max``, ``jitter``: the retry delay starts at ``backoff`` and doubles up to
          ``backoff_max``. ``jitter`` is its random part.
        * ``headers``: strings that every attempt receives.
        * ``attached_to``: a session. The task is cancelled if the session ends.
        * ``key``: an idempotency key. A second submission with the same key returns the first task, or raises
          :class:`Conflict` if its function or arguments differ.
        * ``keep``: the retention period of the finished task, one hour by default.
        * ``needs``: the labels that the worker must have.
        * ``priority``, ``tenant``: at equal priority, the tenant that currently uses the least goes first.
        * ``limits``: the names of the limits that apply to the task.
        * ``one_per``: only one task with the same value runs at a time.
        * ``resources``: the amounts that a worker reserves for the task, such as
          ``{"cpus": 4, "memory": "8GiB", "gpus": 1, "licence": 1}``. Each amount overrides the decorator's amount with
          the same name, and zero removes it.
        * ``start``, ``deadline``: the task starts no earlier than ``start``, and fails if it has not finished by
          ``deadline``. Each is a ``datetime`` or a duration from now.
        * ``after``: the task starts once these tasks have succeeded, and fails if any of them ends without a result.
        * ``after_any``: the task starts once these tasks have finished, whatever their outcome.
        * ``on_failure``: a task function or :class:`tenure.Hook` to submit if the task fails permanently or is lost.
        * ``survive_outage``: how long an attempt keeps running while its worker cannot reach a master. Two attempts may
          then overlap, so you cannot combine it with ``limits``, ``one_per``, ``at_most_once`` or undo tasks.
        """
        kind, args = pop_first("kind", args, named)
        options = pop_options(SubmitOptions, kind, args, named)
        call = call_of(kind, args, named)
        new = describe(call, options)
        return Task(self._ends, submit_once(self._http, new), function=function_of(call.kind))

    @overload
    def signal_with_start(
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
    def signal_with_start(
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
    def signal_with_start(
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
    def signal_with_start(
        self,
        kind: str | ForeignTask,
        name: str,
        value: Any = None,
        *,
        key: str,
        id: str | None = None,
        **options: Unpack[TaskOptions],
    ) -> Task[Any]: ...

    def signal_with_start(
        self, kind: Any, name: str, value: Any = None, *, key: str, id: str | None = None, **options: Any
    ) -> Task[Any]:
        """Send a signal to the unfinished task with this ``key``, or start a task for it. Return that task's handle.

        Both happen in one atomic request, which follows replays. If the task returns while signals are in its queue,
        the cluster starts the next task and moves them there. So a task for each customer can safely end when idle::

            client.signal_with_start(digest.with_args("ann"), "event", event, key="digest-ann")

        ``kind`` is a :class:`tenure.Call`, or a function or task type without arguments. Its arguments and the options,
        which are the same as for :func:`tenure.task`, apply only if a task is started. ``name``, ``value`` and ``id``
        are the same as for :meth:`tenure.Task.send`.
        """
        if not key:
            raise ValueError("`key` cannot be empty, because it identifies the task that gets the signal")
        check_options(options, TaskOptions)
        signal = describe_signal(value, id)
        call = call_of(kind, (), {})
        new = describe(call, {**options, "key": key})
        if id is None:
            refuse_outside_step(new["kind"], "give the signal an `id`, or send it inside a step")
        return Task(self._ends, signal_or_start(self._http, new, name, signal), function=function_of(call.kind))

    @overload
    def schedule(
        self, name: str, kind: str | Call[Any] | ForeignTask, *args: Any, **options: Unpack[ScheduleOptions]
    ) -> Schedule: ...

    @overload
    def schedule(self, name: str, kind: Callable[..., object], /, *args: Any, **named: Any) -> Schedule: ...

    @takes("name", "kind", options=ScheduleOptions)
    def schedule(self, *args: Any, **named: Any) -> Schedule:
        """Add a schedule that submits a task repeatedly. It replaces any schedule with the same name.

        Give either a ``cron`` expression or a fixed interval in ``every``. ``tz`` is the time zone for ``cron``. It
        defaults to UTC. In a Django project, it defaults to ``TIME_ZONE`` for the default client and for Django tasks.

        ``overlap`` determines what happens if a run is due before the previous run has finished. ``missed`` determines
        what happens to runs that were due while the cluster had no master. The other arguments are the same as for
        :meth:`submit`, except that ``start`` and ``deadline`` are durations from the submission of each run.

        ``on_failure`` is a task function or :class:`tenure.Hook` to submit when a run fails permanently. If you omit
        it, the schedule's existing hook is removed.

        To declare schedules in code, so that a deployment also removes old ones, use :class:`tenure.ScheduleSet`.
        """
        return self.schedules._set(*self._describe_schedule(args, named))

    def _describe_schedule(self, args: tuple[Any, ...], named: dict[str, Any]) -> tuple[str, dict[str, Any]]:
        name, args = pop_first("name", args, named)
        kind, args = pop_first("kind", args, named)
        options = pop_options(ScheduleOptions, kind, args, named)
        hook = options.pop("on_failure", None)
        call = call_of(kind, args, named)
        # In a Django project, the time zone defaults to `TIME_ZONE`, but only for the default client and for the tasks
        # of another framework, which `adapt` recognises.
        timing = with_project_zone(options) if DefaultClient.is_default(self) or adapt(call.kind) else options
        new = describe_schedule(describe(call, options, "schedule"), timing)
        if hook is not None:
            new["on_failure"] = describe_hook(hook)
            new["task"].pop("on_failure", None)  # It replaces the hook of the decorator.
        return name, new

    @overload
    def task(self, id: str, *, of: Callable[..., Coroutine[Any, Any, T]]) -> Task[T]: ...

    @overload
    def task(self, id: str, *, of: Callable[..., T]) -> Task[T]: ...

    @overload
    def task(self, id: str, *, of: ForeignTask | None = None) -> Task[Any]: ...

    def task(self, id: str, *, of: Callable[..., Any] | ForeignTask | None = None) -> Task[Any]:
        """Return a handle for an existing task.

        If you pass a task function as ``of``, the result has that function's return type, and a task of another type
        raises :class:`Conflict`.
        """
        # `adapt` recognises a task of another framework (a `ForeignTask`), which wraps the real function.
        function = adapted.function if (adapted := adapt(of)) else of
        return Task(self._ends, id, of=None if function is None else as_task(function))

    def task_by_key(self, key: str) -> Task:
        """Return a handle for the task with this idempotency key. Raises :class:`NotFound` if there is none."""
        if (view := self.find_task(key)) is None:
            raise NotFound(f"there is no task with the key {key!r}", code="not-found")
        return self.task(view["id"])

    def find_task(self, key: str) -> TaskStatus | None:
        """Return the status of the task with this idempotency key, or ``None`` if the key is not in use."""
        page = self._http.send("GET", f"/v1/tasks?once_key={quote(key, safe='')}").json()
        return next(map(TaskStatus, page["tasks"]), None)

    def find_work(self, key: str) -> Task | None:
        """Return a handle for the newest task with this idempotency key, or for the task's latest replay.

        Unlike :meth:`find_task`, this also finds a task that exists only in the :meth:`history`.
        """
        id = newest_with_key(self._http, key)
        return self.task(id) if id else None

    def tasks(self, *, state: str | None = None, kind: str | None = None) -> Iterator[TaskStatus]:
        """Yield the status of each task with this state and task type, oldest first.

        ``state`` is ``waiting``, ``running``, ``done``, ``failed``, ``cancelled`` or ``lost``.
        """
        # The HTTP API has other names for two states.
        state = {"waiting": "pending", "running": "assigned"}.get(state or "", state)
        yield from map(TaskStatus, self._http.rows("/v1/tasks", "tasks", {"state": state, "kind": kind}))

    def history(self, *, limit: int = 100, **wanted: Unpack[HistoryFilter]) -> History:
        """Return the most recently finished tasks, even if their records have expired, and any gaps in the history.

        The keyword arguments are filters:

        * ``task``: a task id.
        * ``job``, ``schedule``, ``kind``: the name of a job, a schedule or a task type.
        * ``state``: one or more of ``done``, ``failed``, ``cancelled`` and ``lost``.
        * ``since``, ``until``: bounds on the finish time, each a ``datetime`` or a duration before now.
        * ``key``: the tasks that were submitted with this idempotency key, and their replays.
        * ``command``: a substring of the command or the input.
        * ``parent``: the child tasks of the task with this id.
        * ``roots=True``: excludes all child tasks.
        """
        return search(self._http, wanted, limit)

    @overload
    def result(self, id: str, timeout: float | None = None, *, of: Callable[..., Coroutine[Any, Any, T]]) -> T: ...

    @overload
    def result(self, id: str, timeout: float | None = None, *, of: Callable[..., T]) -> T: ...

    @overload
    def result(self, id: str, timeout: float | None = None, *, of: ForeignTask | None = None) -> Any: ...

    def result(
        self, id: str, timeout: float | None = None, *, of: Callable[..., Any] | ForeignTask | None = None
    ) -> Any:
        """Wait for a task and return its result. For ``of``, see :meth:`task`."""
        return self.task(id, of=of).result(timeout)

    @overload
    def map(self, kind: str, inputs: Iterable[Any], **options: Unpack[TaskOptions]) -> Iterator[Any]: ...

    @overload
    def map(
        self, kind: Callable[[A], Coroutine[Any, Any, T]], inputs: Iterable[A], **options: Unpack[TaskOptions]
    ) -> Iterator[T]: ...

    @overload
    def map(self, kind: Callable[[A], T], inputs: Iterable[A], **options: Unpack[TaskOptions]) -> Iterator[T]: ...

    def map(
        self, kind: Any, inputs: Iterable[Any], *, resources: Resources | None = None, **options: Any
    ) -> Iterator[Any]:
        """Run a task for each input, and yield the results in input order.

        At most 1000 tasks are outstanding at a time, so there can be any number of inputs. If you close the iterator
        early, the outstanding tasks are cancelled. The options are the same as for :func:`tenure.task`.
        """
        futures = Futures(self._ends, shared_options(options, resources))
        try:
            yield from futures.map(kind, zip(inputs), open_max=1000)
        finally:
            futures.abandon()

    # ---- jobs ----

    def job(self, name: str) -> Job:
        """Return a new handle for the job with this name. Its first ``add`` creates the job, or resumes it."""
        return Job(self._http, name)

    def jobs(self) -> Iterator[JobStatus]:
        """Yield all jobs, sorted by name."""
        return map(status_of, self._http.rows("/v1/jobs", "jobs"))

    # ---- sessions and coordination primitives ----

    def session(self, ttl: float | timedelta = 6.0, label: str = "python") -> Session:
        """Open a session that is renewed automatically. Closing it removes its keys and releases its locks."""
        return self._open_session(ttl, None, label)

    def _open_session(self, ttl: float | timedelta, timeout: float | None, label: str = "python") -> Session:
        session = Session(self._http, ttl, label, self._sessions.discard, timeout)
        self._sessions.add(session)
        return session

    def lock(
        self,
        name: str,
        *,
        wait: float | timedelta | None = 0.0,
        shared: bool = False,
        ttl: float | timedelta = 6.0,
        session: Session | None = None,
    ) -> Guard:
        """Acquire a lock, waiting for up to ``wait`` seconds, or without a limit for ``None``.

        Raises :class:`Held` if the lock is still held by then.

        The guard gets its own session, which expires ``ttl`` seconds after its last renewal. If that happens during the
        wait, the lock is claimed again with a new session. If no time is left for that, :class:`Lost` is raised.

        With ``session``, the lock ends with that session instead, and so does the wait. A claim or a release that gets
        no response is repeated at another node. If the call gives up, the claim is withdrawn in the background.

        Durations are numbers of seconds or ``timedelta`` objects. See :class:`Guard` for entering the result again.
        """
        return self._primitive("locks", name).claim(Guard, {"shared": shared, **this_process()}, wait, ttl, session)

    def election(self, name: str) -> Election:
        """Return the election with this name."""
        return Election(self._primitive("elections", name))

    def elect(
        self,
        name: str,
        value: str = "",
        *,
        wait: float | timedelta | None = 0.0,
        ttl: float | timedelta = 6.0,
        session: Session | None = None,
    ) -> Leadership:
        """Become the leader of an election, like :meth:`tenure.Election.campaign`, but by default without waiting."""
        return self.election(name).campaign(value, wait=wait, ttl=ttl, session=session)

    def leader(self, name: str) -> str | None:
        """Return the value that an election's leader has published, or ``None`` if there is no leader."""
        return leader.text if (leader := self.election(name).leader()) else None

    def group(self, name: str) -> Group:
        """Return the group with this name."""
        return Group(self._primitive("groups", name), self._registrations)

    def semaphore(self, name: str, limit: int) -> Semaphore:
        """Return a semaphore with ``limit`` permits."""
        return Semaphore(self._primitive("semaphores", name), limit)

    def barrier(self, name: str, parties: int) -> Barrier:
        """Return a barrier that opens when this number of parties are waiting."""
        return Barrier(self._primitive("barriers", name), parties)

    def queue(self, name: str) -> Queue:
        """Return the queue with this name. It holds plain values, and has nothing to do with tasks."""
        return Queue(self._primitive("queues", name))

    def once(self, name: str) -> Once:
        """Return the one-time work with this name."""
        return Once(self._primitive("once", name))

    def _primitive(self, route: str, name: str) -> Primitive:
        return Primitive(self._http, self._open_session, route, name)

    def counter(self, name: str) -> Counter:
        """Return a counter."""
        return Counter(self._http, name)

    # ---- shards and actors ----

    def shards(self, name: str, count: int) -> Shards:
        """Return the set of shards with this name. ``count`` is 1 to 4096, and must be the same for all members."""
        return Shards(self._http, name, count, self._memberships)

    def shard_sets(self) -> Iterator[ShardSetRow]:
        """Yield the sets of shards that have members, sorted by name."""
        return (record(ShardSetRow, row) for row in self._http.rows("/v1/shards", "sets"))

    def actor(self, kind: str, key: str) -> Actor:
        """Return the durable actor with this actor type and key. The first message to the actor creates it."""
        return Actor(self._http, kind, key)

    # ---- the cluster ----

    def status(self) -> Any:
        """Return the current master and the number of tasks, as seen by the responding node."""
        return self._http.send("GET", "/v1/status").json()

    def members(self) -> Any:
        """Return the cluster's nodes, as seen by the responding node."""
        return self._http.send("GET", "/v1/members").json()["members"]


__all__ = ["Client"]
