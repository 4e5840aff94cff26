"""The client of a cluster: tasks, jobs, keys, locks, elections, sessions, counters, shards and actors."""

from __future__ import annotations

import os
import socket
import uuid
from collections.abc import Callable, Coroutine, Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, Any, TypeVar, overload
from urllib.parse import quote, urlencode

from ._base.tokens import Hidden
from ._calls.options import YIELDING, YIELDING_IN_SCHEDULES, SubmitOptions, TaskOptions
from ._calls.signatures import takes
from ._claims import acquire
from ._ends import Ends
from ._forms.fields import decoded, record
from ._forms.resources import Resources
from ._futures import Futures, shared_options
from ._http import Transport, escape
from ._http.find import find
from ._submission.describe import call_of, describe, describe_hook, pop_first, pop_options
from ._submission.foreign import ForeignTask, adapt
from ._submission.once_keys import submit_once
from .actors import Actor, Actors
from .batch.history import History, HistoryFilter, newest_with_key, search
from .batch.hooks import pop_hook
from .batch.jobs import Job
from .batch.views import JobStatus, status_of
from .errors import NotFound
from .kv import Kv
from .schedules import Schedule, ScheduleOptions, Schedules, describe_schedule
from .sessions import Guard, Session
from .shards import ShardMembership, Shards, ShardSetRow
from .submitted import Task
from .tasks import Call, as_task

if TYPE_CHECKING:
    from typing_extensions import ParamSpec, Self, TypeVarTuple, Unpack

    P = ParamSpec("P")
    Ts = TypeVarTuple("Ts")
A = TypeVar("A")
T = TypeVar("T")


class Client:
    """A client of a cluster. Threads can share it, and after a ``fork`` it works in both processes.

    Without arguments, it finds the cluster like the command line: by ``TENURE_NODES``, a context of ``tenure context``,
    or ``tenure dev`` on this machine. If a node dies, requests continue at another one.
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
        token = token and Hidden(token)
        self._http = Transport(
            find(nodes, token=token, ca=ca, context=context), timeout, is_default=not (nodes or context)
        )
        self._ends = Ends(self._http)
        self._sessions: set[Session] = set()
        self._memberships: set[ShardMembership] = set()
        self.actors = Actors(self._http)
        self.kv = Kv(self._http)
        self.schedules = Schedules(self._ends)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """End the sessions, and with them their locks and keys, and close the connections to the nodes.

        Shards that are not released yet are lost at once, and move when their session has expired.
        """
        for membership in tuple(self._memberships):
            membership._close()
        for session in tuple(self._sessions):
            session.close()
        self._http.close()

    @property
    def nodes(self) -> tuple[str, ...]:
        """The HTTP addresses of the nodes."""
        return self._http.place.nodes

    # ---- tasks ----

    @overload
    def submit(self, kind: str, *args: Any, **options: Unpack[SubmitOptions]) -> Task[Any]: ...

    @overload
    def submit(self, kind: Call[T], **options: Unpack[SubmitOptions]) -> Task[T]: ...

    @overload
    def submit(
        self,
        kind: Callable[[Unpack[Ts]], Coroutine[Any, Any, T]],
        /,
        *args: Unpack[Ts],
        **options: Unpack[SubmitOptions],
    ) -> Task[T]: ...

    @overload
    def submit(self, kind: Callable[P, Coroutine[Any, Any, T]], /, *args: P.args, **kwargs: P.kwargs) -> Task[T]: ...

    @overload
    def submit(
        self,
        kind: Callable[[Unpack[Ts]], T],
        /,
        *args: Unpack[Ts],
        **options: Unpack[SubmitOptions],
    ) -> Task[T]: ...

    @overload
    def submit(self, kind: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Task[T]: ...

    @takes("kind", options=SubmitOptions)  # type: ignore[misc]
    def submit(self, *args: Any, **named: Any) -> Task[Any]:
        """Submit a function, a :class:`tenure.Call` or a kind of task, and return a handle for it.

        Named arguments that are no options are those of the function. If it has a parameter with the name of an option,
        use :meth:`tenure.TaskFunction.with_args`. Durations are seconds or a ``timedelta``.

        An attempt may take the time ``timeout``, and ``retries`` further attempts follow failed ones, any number with
        ``tenure.FOREVER``. The pause before them begins at ``backoff`` and doubles up to ``backoff_max``; ``jitter`` is
        its random part. Each attempt gets the ``headers``. The task is cancelled if the session ``attached_to`` ends.

        A second submission with the same ``key`` returns the first task. The record stays for the time ``keep`` after
        the end of the task, by default for an hour. ``needs`` names labels that the node must have. At equal priority,
        the tenant that holds least goes first. ``limits`` names limits under which the task runs, and only one
        task runs at a time for each value of ``one_per``. The task waits if no worker runs its kind yet.

        ``resources`` has the amounts that a worker sets aside for the task, such as ``{"cpus": 4, "memory": "8GiB",
        "gpus": 1, "licence": 1}``. They replace those of the decorator name by name, and zero removes one.

        It starts at ``start`` at the earliest, and fails if it has not ended by the ``deadline``. Both are a date or a
        time from now. It starts when the tasks in ``after`` are done, and fails if one of them ends without a result.
        Those in ``after_any`` may end in any way.

        A task function or a :class:`tenure.Hook` in ``on_failure`` is submitted if the task fails for good or is lost.

        An attempt goes on for the time ``survive_outage`` while its worker has no master. Two attempts may then
        overlap, so this excludes ``limits``, ``one_per``, ``at_most_once`` and undo tasks.
        """
        kind, args = pop_first("kind", args, named)
        options = {"on_failure": pop_hook(kind, named), **pop_options(SubmitOptions, YIELDING, kind, args, named)}
        new = describe(call_of(kind, args, named), self.nodes, options)
        return Task(self._ends, *submit_once(self._http, new))

    @overload
    def schedule(
        self, name: str, kind: str | Call[Any] | ForeignTask, *args: Any, **options: Unpack[ScheduleOptions]
    ) -> Schedule: ...

    @overload
    def schedule(
        self, name: str, kind: Callable[[Unpack[Ts]], object], /, *args: Unpack[Ts], **options: Unpack[ScheduleOptions]
    ) -> Schedule: ...

    @takes("name", "kind", options=ScheduleOptions)  # type: ignore[misc]
    def schedule(self, *args: Any, **named: Any) -> Schedule:
        """Submit a task again and again. This replaces the schedule with the same name.

        The dates are a ``cron`` expression in the time zone ``tz``, by default UTC, or have the interval ``every``.
        For a task of Django, the default is its ``TIME_ZONE``.
        ``overlap`` is the effect of a date while the task of an earlier one has not ended. ``missed`` is the effect of
        dates at which there was no master. The other arguments are those of :meth:`submit`; ``start`` and ``deadline``
        are times from the submission of each run.

        A task function or a :class:`tenure.Hook` in ``on_failure`` is submitted when a run has failed for good. Without
        one, the schedule loses the hook that it had.
        """
        name, args = pop_first("name", args, named)
        kind, args = pop_first("kind", args, named)
        hook, options = pop_hook(kind, named), pop_options(ScheduleOptions, YIELDING_IN_SCHEDULES, kind, args, named)
        call = call_of(kind, args, named)
        if options.get("cron") and options.get("tz") is None and (adapted := adapt(call.kind)):
            options["tz"] = adapted.zone
        new = describe_schedule(describe(call, self.nodes, options, "schedule"), options)
        if hook is not None:
            new["on_failure"] = describe_hook(hook, self.nodes)
            new["task"].pop("on_failure", None)  # It replaces the hook of the decorator.
        return self.schedules._set(name, new)

    @overload
    def task(self, id: str, *, of: Callable[..., Coroutine[Any, Any, T]]) -> Task[T]: ...

    @overload
    def task(self, id: str, *, of: Callable[..., T]) -> Task[T]: ...

    @overload
    def task(self, id: str, *, of: ForeignTask | None = None) -> Task[Any]: ...

    def task(self, id: str, *, of: Callable[..., Any] | ForeignTask | None = None) -> Task[Any]:
        """Return a handle for a task that exists.

        With ``of``, the result has the type of that function, and a task of another kind gives :class:`Conflict`.
        """
        function = adapted.function if (adapted := adapt(of)) else of
        return Task(self._ends, id, of=None if function is None else as_task(function))

    def task_by_key(self, key: str) -> Task:
        """Return a handle for the task that was submitted with this ``key``. Raises :class:`NotFound` without one."""
        if (view := self.find_task(key)) is None:
            raise NotFound(f"there is no task with the key {key!r}", code="not-found")
        return self.task(view["id"])

    def find_task(self, key: str) -> Any | None:
        """Return the status of the task that was submitted with this ``key``, or ``None`` if the key is free."""
        page = self._http.send("GET", f"/v1/tasks?once_key={quote(key, safe='')}").json()
        return next(iter(page["tasks"]), None)

    def find_work(self, key: str) -> Task | None:
        """Return a handle for the newest task that was submitted with this ``key``, or for its last replay.

        The task may be only in the :meth:`history`. Before cluster version 9, this finds what :meth:`find_task` does.
        """
        try:
            id = newest_with_key(self._http, key)
        except NotFound:  # A node of an earlier release lacks the route.
            id = (self.find_task(key) or {}).get("id")
        return self.task(id) if id else None

    def tasks(self, *, state: str | None = None, kind: str | None = None) -> Iterator[Any]:
        """Yield the status of each task that has this state and kind, oldest first.

        ``state`` is ``waiting``, ``running``, ``done``, ``failed``, ``cancelled`` or ``lost``. A status spells the
        first two ``pending`` and ``assigned``.
        """
        # Nodes of earlier releases know only these spellings.
        state = {"waiting": "pending", "running": "assigned"}.get(state or "", state)
        query = {"state": state or "", "kind": kind or "", "after": "t0"}
        while query["after"]:
            page = self._http.send("GET", f"/v1/tasks?{urlencode(query, quote_via=quote)}").json()
            yield from page["tasks"]
            query["after"] = page.get("next")

    def history(self, *, limit: int = 100, **wanted: Unpack[HistoryFilter]) -> History:
        """Return the tasks that have ended last, also if their records have expired, and the gaps in the history.

        ``task`` is an id, and ``job``, ``schedule`` and ``kind`` are names. ``state`` is one or several of ``done``,
        ``failed``, ``cancelled`` and ``lost``. ``since`` and ``until`` bound the end by a date or a time before now.
        ``key`` finds the tasks that were submitted with it, and their replays. ``command`` is a part of the command or
        input. ``parent`` is the id of a task whose children are wanted, and ``roots=True`` leaves all children out.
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
        """Run a task for every input, and yield the results in the order of the inputs.

        At most 1000 tasks are open at the same time, so there may be any number of inputs. If the iterator is closed
        early, they are cancelled. The options are those of :func:`tenure.task`.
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
        """Yield all jobs in the order of their names."""
        return map(status_of, self._http.rows("/v1/jobs", "jobs"))

    # ---- sessions and rights ----

    def session(self, ttl: float = 6.0, label: str = "python") -> Session:
        """Open a session, which is renewed until it is closed. Its keys and rights end with it."""
        session = Session(self._http, ttl, label, self._sessions.discard)
        self._sessions.add(session)
        return session

    def lock(self, name: str, *, wait: float = 0.0, shared: bool = False, ttl: float = 6.0) -> Guard:
        """Take a lock, and wait at most ``wait`` seconds for it. Raises :class:`Held` if it is not free by then."""
        holder = f"{socket.gethostname()}:{os.getpid()}"  # Other clients see it in their errors.
        return self._claim(f"/v1/locks/{escape(name)}", {"shared": shared, "value": holder}, wait, ttl)

    def elect(self, name: str, value: str = "", *, wait: float = 0.0, ttl: float = 6.0) -> Guard:
        """Become the leader of an election, and wait at most ``wait`` seconds for it. Others see ``value``."""
        return self._claim(f"/v1/elections/{escape(name)}", {"value": value}, wait, ttl)

    def leader(self, name: str) -> str | None:
        """Return the value of the leader of an election, or ``None`` if there is none."""
        holders = self._http.send("GET", f"/v1/elections/{escape(name)}").json()["holders"]
        return decoded(holders[0], "value").decode() if holders else None

    def _claim(self, path: str, claim: dict[str, Any], wait: float, ttl: float) -> Guard:
        return acquire(self._http, lambda: self.session(ttl), path, claim, wait)

    def counter(self, name: str) -> Counter:
        """Return a counter."""
        return Counter(self._http, name)

    # ---- shards and actors ----

    def shards(self, name: str, count: int) -> Shards:
        """Return the set with this name and this number of shards, 1 to 4096. All members must give the same number."""
        return Shards(self._http, name, count, self._memberships)

    def shard_sets(self) -> Iterator[ShardSetRow]:
        """Yield the sets of shards that have members, in the order of their names."""
        return (record(ShardSetRow, row) for row in self._http.rows("/v1/shards", "sets"))

    def actor(self, kind: str, key: str) -> Actor:
        """Return the durable actor with this kind and key. Its first message creates it."""
        return Actor(self._http, kind, key)

    # ---- the cluster ----

    def status(self) -> Any:
        """Return the master and the number of tasks, as the node that answers sees them."""
        return self._http.send("GET", "/v1/status").json()

    def members(self) -> Any:
        """Return the nodes, as the node that answers sees them."""
        return self._http.send("GET", "/v1/members").json()["members"]


class Counter:
    """A counter. Each addition happens once, even if it was sent twice."""

    def __init__(self, http: Transport, name: str) -> None:
        self._http = http
        self._path = f"/v1/counters/{escape(name)}"
        self._name = name

    @property
    def value(self) -> int:
        """The present value."""
        return int(self._http.send("GET", self._path).json()["value"])

    def add(self, by: int = 1, *, key: str | None = None) -> int:
        """Add to the counter and return its value.

        A second addition with the same ``key`` within an hour adds nothing.
        """
        once = key or f"{self._name[:400]}#{uuid.uuid4().hex}"
        return int(self._http.send("POST", self._path, {"by": by, "once": once}, repeatable=True).json()["value"])


__all__ = ["Client", "Counter", "Guard", "Session"]
