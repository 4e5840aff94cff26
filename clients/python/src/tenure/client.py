"""The client of a cluster: tasks, keys, locks, elections, sessions and counters."""

from __future__ import annotations

import threading
import time
import uuid
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import timedelta, tzinfo
from types import TracebackType
from typing import TYPE_CHECKING, Any

from ._ends import Ends
from ._fields import decoded
from ._find import find
from ._fork import process
from ._http import Transport, escape, may_pass
from ._tokens import Hidden
from .errors import Held, Lost, TenureError, Unavailable
from .kv import Kv
from .schedules import Schedule, Schedules, describe_schedule
from .submitted import RunOptions, Task, describe, planned, running
from .tasks import TaskFunction

if TYPE_CHECKING:
    from typing_extensions import Self, Unpack

    from .schedules import Missed, Overlap
    from .submitted import When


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
        self._http = Transport(find(nodes, token=token, ca=ca, context=context), timeout)
        self._ends = Ends(self._http)
        self._sessions: set[Session] = set()
        self.kv = Kv(self._http)
        self.schedules = Schedules(self._ends)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """End the sessions, and with them their locks and keys, and close the connections to the nodes."""
        for session in tuple(self._sessions):
            session.close()
        self._http.close()

    @property
    def nodes(self) -> tuple[str, ...]:
        """The HTTP addresses of the nodes."""
        return self._http.place.nodes

    # ---- tasks ----

    def submit(
        self,
        kind: str | TaskFunction[Any, Any],
        *args: Any,
        key: str | None = None,
        retries: int | None = None,
        timeout: float | timedelta | None = None,
        keep: float | timedelta | None = None,
        priority: int | None = None,
        needs: Mapping[str, str] | None = None,
        tenant: str | None = None,
        limits: str | Iterable[str] = (),
        one_per: str | None = None,
        at_most_once: bool = False,
        start: When | None = None,
        deadline: When | None = None,
        after: Task | str | Iterable[Task | str] = (),
        after_any: Task | str | Iterable[Task | str] = (),
    ) -> Task:
        """Submit a task and return a handle for it.

        A second submission with the same ``key`` returns the first task. The record stays for the time ``keep`` after
        the end of the task, by default for an hour. ``needs`` names labels that the node must have. Tasks of equal
        priority are taken in turns between tenants. ``limits`` names limits under which the task runs, and only one
        task runs at a time for each value of ``one_per``. The task waits if no worker runs its kind yet.

        It starts at ``start`` at the earliest, and fails if it has not ended by the ``deadline``. Both are a date or a
        time from now. It starts when the tasks in ``after`` are done, and fails if one of them ends without a result.
        Those in ``after_any`` may end in any way.
        """
        options: RunOptions = {
            "retries": retries,
            "timeout": timeout,
            "keep": keep,
            "priority": priority,
            "needs": needs,
            "tenant": tenant,
            "limits": limits,
            "one_per": one_per,
        }
        new = describe(kind, args, {}, key=key)
        new.update(running({**options, "at_most_once": at_most_once}))
        new.update(planned(start, deadline, after, after_any))
        reply = self._http.send("POST", "/v1/tasks", new, repeatable=True)
        return Task(self._ends, reply.json()["id"])

    def schedule(
        self,
        name: str,
        kind: str | TaskFunction[Any, Any],
        *args: Any,
        cron: str | None = None,
        tz: str | tzinfo | None = None,
        every: float | timedelta | None = None,
        overlap: Overlap = "skip",
        missed: Missed = "once",
        **options: Unpack[RunOptions],
    ) -> Schedule:
        """Submit a task again and again. This replaces the schedule with the same name.

        The dates are a ``cron`` expression in the time zone ``tz``, by default UTC, or have the interval ``every``.
        ``overlap`` is the effect of a date while the task of an earlier one has not ended. ``missed`` is the effect of
        dates at which there was no master. The other arguments are those of :meth:`submit`.
        """
        task = describe(kind, args, {})
        del task["once_key"]  # The cluster gives each date a key of its own.
        new = describe_schedule({**task, **running(options)}, cron, tz, every)
        return self.schedules._set(name, {**new, "overlap": overlap, "missed": missed})

    def task(self, id: str) -> Task:
        """Return a handle for a task that exists."""
        return Task(self._ends, id)

    def result(self, id: str, timeout: float | None = None) -> Any:
        """Wait for a task and return its result."""
        return self.task(id).result(timeout)

    def map(self, kind: str | TaskFunction[Any, Any], inputs: Iterable[Any]) -> Iterator[Any]:
        """Run a task for every input, and yield the results in the order of the inputs.

        At most 1000 tasks are open at the same time, so there may be any number of inputs.
        """
        from .executor import Executor

        with Executor(client=self) as executor:
            yield from executor.map(kind, inputs, buffersize=1000)  # type: ignore[arg-type]

    # ---- sessions and rights ----

    def session(self, ttl: float = 6.0, label: str = "python") -> Session:
        """Open a session, which is renewed until it is closed. Its keys and rights end with it."""
        session = Session(self._http, ttl, label, self._sessions.discard)
        self._sessions.add(session)
        return session

    def lock(self, name: str, *, wait: float = 0.0, shared: bool = False, ttl: float = 6.0) -> Guard:
        """Take a lock, and wait at most ``wait`` seconds for it. Raises :class:`Held` if it is not free by then."""
        return self._claim(f"/v1/locks/{escape(name)}", {"shared": shared}, wait, ttl)

    def elect(self, name: str, value: str = "", *, wait: float = 0.0, ttl: float = 6.0) -> Guard:
        """Become the leader of an election, and wait at most ``wait`` seconds for it. Others see ``value``."""
        return self._claim(f"/v1/elections/{escape(name)}", {"value": value}, wait, ttl)

    def leader(self, name: str) -> str | None:
        """Return the value of the leader of an election, or ``None`` if there is none."""
        holders = self._http.send("GET", f"/v1/elections/{escape(name)}").json()["holders"]
        return decoded(holders[0], "value").decode() if holders else None

    def _claim(self, path: str, claim: dict[str, Any], wait: float, ttl: float) -> Guard:
        end = time.monotonic() + wait
        while True:
            # Each guard has its own session. So a claim whose answer was lost ends with it, and blocks nobody.
            session = self.session(ttl)
            left = max(0.0, min(end - time.monotonic(), 100.0))
            body = {**claim, "session": session.id, "wait_ms": int(left * 1000)}
            try:
                reply = self._http.send("POST", path, body, wait=left)
                return Guard(self._http, session, path, reply.json())
            except (Held, Unavailable):
                session.close()
                if time.monotonic() >= end:
                    raise
            except BaseException:
                session.close()
                raise

    def counter(self, name: str) -> Counter:
        """Return a counter."""
        return Counter(self._http, name)

    # ---- the cluster ----

    def status(self) -> Any:
        """Return the master and the number of tasks, as the node that answers sees them."""
        return self._http.send("GET", "/v1/status").json()

    def members(self) -> Any:
        """Return the nodes, as the node that answers sees them."""
        return self._http.send("GET", "/v1/members").json()["members"]


class Session:
    """A session, which a thread renews. When it ends, so do its keys and rights.

    It belongs to the process that has opened it. A child of that process can neither end it nor rely on it.
    """

    def __init__(self, http: Transport, ttl: float, label: str, on_end: Callable[[Session], object]) -> None:
        self._http = http
        self._on_end = on_end
        self._process = process()
        asked = time.monotonic()
        # A session that nobody knows, because the answer was lost, expires.
        opened = http.send("POST", "/v1/sessions", {"ttl_ms": int(ttl * 1000), "label": label}, repeatable=True).json()
        #: The id of the session, such as ``s42``.
        self.id: str = opened["session"]
        self._until = asked + opened["valid_for_ms"] / 1000
        # The cluster may have shortened the time to live.
        self._interval = min(ttl, opened["valid_for_ms"] / 1000) / 4
        self._closed = threading.Event()
        threading.Thread(target=self._renew, name=f"tenure-{self.id}", daemon=True).start()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    @property
    def valid_for(self) -> float:
        """The time in seconds for which the session certainly lasts. Zero if it may have ended."""
        return max(0.0, self._until - time.monotonic()) if self._is_open() else 0.0

    def _is_open(self) -> bool:
        # A child would not learn that its parent has ended the session.
        return self._process == process() and not self._closed.is_set()

    def close(self) -> None:
        """End the session."""
        if self._is_open():
            self._closed.set()
            self._on_end(self)
            # If this fails, the session expires by itself.
            with suppress(TenureError):
                self._http.send("DELETE", f"/v1/sessions/{self.id}", repeatable=True)

    def _renew(self) -> None:
        while not self._closed.wait(self._interval) and time.monotonic() < self._until:
            asked = time.monotonic()
            try:
                path, left = f"/v1/sessions/{self.id}", self._until - asked
                renewed = self._http.send("PUT", path, repeatable=True, timeout=left).json()
                self._until = asked + renewed["valid_for_ms"] / 1000
            except TenureError as error:
                if not may_pass(error):
                    self._until = 0.0
            except Exception:  # An answer that is not understood says nothing about the session.
                continue
        self._on_end(self)


class Guard:
    """A lock or a leadership. Leaving its ``with`` block releases it."""

    def __init__(self, http: Transport, session: Session, path: str, claim: Mapping[str, Any]) -> None:
        self._http = http
        self._path = f"{path}/claims/{claim['claim']}"
        self.session = session
        #: A number that is greater than that of every earlier holder. A storage system can refuse lower ones.
        self.fence: int = claim["fence"]

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.release()

    @property
    def valid_for(self) -> float:
        """The time in seconds for which the right certainly lasts. Zero if it may be lost."""
        return self.session.valid_for

    def check(self) -> None:
        """Raise :class:`Lost` if the right may be lost."""
        if self.valid_for == 0.0:
            raise Lost("the right or its session may have ended", code="lost")

    def release(self) -> None:
        """Release the right."""
        self.session.close()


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
