"""Waits for many tasks to finish with few threads, and completes their futures.

An executor may have 10,000 unfinished tasks, which is too many for one request each. So one long poll covers a *group*
of up to ``GROUP_MAX`` tasks, and returns when any of them finishes. Newly added tasks get their own request
immediately, so that their results need not wait for an earlier poll to return. If that leaves many small groups, the
smallest ones are merged.

The *end* of a task is its final status, or the error that prevents reading it. A group is *due* while it waits for a
thread to poll it. A ``Hangup`` stands for a request in flight, and lets another thread abort it. The aborted request
raises ``HungUp``.

``_Watcher.add`` queues a new group. Each thread repeats two steps in ``_run``: ``_take_due_groups`` merges groups from
the queue, and ``_poll_group`` polls them and completes the futures. The unfinished tasks then return to the queue.
"""

from __future__ import annotations

import threading
import time
from collections import deque
from collections.abc import Callable, Iterable
from concurrent.futures import Future, InvalidStateError
from concurrent.futures._base import PENDING, RUNNING
from contextlib import suppress
from typing import Any
from urllib.parse import quote

from ._base.text import printable
from ._fork import PerProcess
from ._forms.fields import result_of
from ._http import LONG_POLL, Hangup, HungUp, Transport
from ._http.polling import OUTAGE_TIMEOUT
from .errors import Conflict, TaskFailed, Unavailable

#: Futures by the ids of their tasks.
Group = dict[str, list["Future[Any]"]]


class ReadFuture(Future[Any]):
    """A future with its own function ``read``, which converts the final status of a task to the result."""

    def __init__(self, read: Callable[[Any], Any]) -> None:
        super().__init__()
        self.read = read


class Ends:
    """Sets the results of futures when their tasks end. Each process waits for its own futures."""

    def __init__(self, http: Transport) -> None:
        self.http = http
        self._watcher = PerProcess(lambda: _Watcher(http))
        self._pinned: Ends | None = None

    def pinned(self) -> Ends:
        """Return an instance that uses only the current cluster, and no later one: see :meth:`Transport.pinned`."""
        http, pinned = self.http.pinned(), self._pinned
        if http is self.http:
            return self
        if pinned is None or pinned.http is not http:
            pinned = self._pinned = Ends(http)
        return pinned

    def add(self, tasks: Iterable[tuple[str, Future[Any]]]) -> None:
        """Wait for these tasks. A future that is cancelled is forgotten, and one with ``read`` decodes its result."""
        self._watcher.get().add(tasks)


class _Watcher:
    """Polls for the tasks of one process. Its threads live only while there are unfinished futures."""

    def __init__(self, http: Transport) -> None:
        self.http = http
        self._changed = threading.Condition()
        #: The groups without a request, the most urgent one first.
        self._awaiting_poll: deque[Group] = deque()
        #: The requests in flight, the oldest first, each with the size of its group.
        self._in_flight: dict[Hangup, int] = {}
        self._threads = 0
        #: The number of threads that wait for a group.
        self._idle = 0
        #: The time since which no node has responded.
        self._failing_since: float | None = None

    def add(self, tasks: Iterable[tuple[str, Future[Any]]]) -> None:
        group: Group = {}
        for id, future in tasks:
            group.setdefault(id, []).append(future)
        with self._changed:
            self._awaiting_poll.appendleft(group)
            self._ensure_thread()
            self._abort_surplus_requests()

    def _ensure_thread(self) -> None:
        """Wake or start a thread for the first group that is due."""
        if self._idle:
            self._changed.notify()
        elif self._threads < THREADS_MAX:
            threading.Thread(target=self._run, name="tenure-ends", daemon=True).start()
            self._threads += 1

    def _abort_surplus_requests(self) -> None:
        """Abort some requests if there are too many. Their groups become due again, and are merged."""
        # The requests for small groups, the smallest first.
        small = sorted(
            (one for one, size in self._in_flight.items() if size < GROUP_MAX // 4), key=self._in_flight.__getitem__
        )
        to_abort = small[: SMALL_GROUPS_MAX // 2] if len(small) >= SMALL_GROUPS_MAX else []
        # All threads are busy, so the oldest request frees its thread for the new tasks.
        if not to_abort and self._threads == THREADS_MAX and not self._idle:
            to_abort = list(self._in_flight)[:1]
        for request in to_abort:
            del self._in_flight[request]
            request.hang_up()

    def _run(self) -> None:
        group: Group = {}
        while True:
            with self._changed:
                if group:
                    self._awaiting_poll.append(group)
                self._idle += 1
                self._changed.wait_for(lambda: self._awaiting_poll, THREAD_IDLE_MAX)
                self._idle -= 1
                if not self._awaiting_poll:
                    self._threads -= 1
                    if not self._threads:
                        self._failing_since = None  # An earlier outage must not count against later tasks.
                    return
                group, request = self._take_due_groups(), Hangup()
                self._in_flight[request] = len(group)
                # Beyond the limit of threads, the groups take turns.
                wait = CROWDED_WAIT if self._awaiting_poll and self._threads == THREADS_MAX else WAIT
            self._poll_group(group, wait, request)

    def _take_due_groups(self) -> Group:
        """Remove the first groups that are due, and merge them into one of at most ``GROUP_MAX`` tasks."""
        group = self._awaiting_poll.popleft()
        while self._awaiting_poll and len(group) + len(self._awaiting_poll[0]) <= GROUP_MAX:
            for id, futures in self._awaiting_poll.popleft().items():
                group.setdefault(id, []).extend(futures)
        if self._awaiting_poll:
            with suppress(RuntimeError):  # No thread can start while the interpreter shuts down.
                self._ensure_thread()
        return {id: futures for id, futures in group.items() if any(map(_is_open, futures))}

    def _poll_group(self, group: Group, wait: float, request: Hangup) -> None:
        """Send one long poll for a group. Complete the futures of the finished tasks, and remove them from it."""
        begin, ends = time.monotonic(), {}
        try:
            ends = self._fetch_finished(list(group), wait, request) if group else {}
            self._failing_since = None
        except HungUp:
            # `_abort_surplus_requests` aborts several requests together. Wait for the other groups, to merge with them.
            time.sleep(MERGE_PAUSE)
        except Unavailable as error:
            failing = self._failing_since = self._failing_since or begin
            if time.monotonic() - failing < OUTAGE_TIMEOUT:
                time.sleep(0.2)  # A restarting node will come back, and the tasks continue without it.
            else:
                ends = dict.fromkeys(group, error)
        with self._changed:
            self._in_flight.pop(request, None)
        for id, end in ends.items():
            for future in group.pop(id, ()):
                _complete(future, end)
        if ends and group:
            time.sleep(len(group) * PAUSE_PER_TASK)

    def _fetch_finished(self, ids: list[str], wait: float, request: Hangup) -> dict[str, Any]:
        """Return the final status, or an error, for each of these tasks that has finished."""
        try:
            path = f"/v1/tasks?ended={quote(','.join(ids), safe=',')}&wait={int(wait * 1000)}ms"
            page = self.http.send("GET", path, wait=wait, timeout=30.0, hangup=request).json()
            gone = {id: TaskFailed(f"{id}: its record has expired", task=id, state="lost") for id in page["missing"]}
            return {**gone, **{view["id"]: view for view in page["tasks"]}}
        except (Unavailable, HungUp):
            raise
        except Exception as error:
            if len(ids) == 1:
                return {ids[0]: error}
            # The error may concern a single task, so ask for each task separately, without waiting.
            return {id: end for one in ids for id, end in self._fetch_finished([one], 0.0, request).items()}


def check_kind(view: Any, kind: str | None) -> None:
    """Raise :class:`Conflict` if a kind is expected, and the task has another one."""
    if kind is not None and view["kind"] != kind:
        raise Conflict(printable(f"{view['id']} has the kind `{view['kind']}`, not `{kind}`"), code="conflict")


def _is_open(future: Future[Any]) -> bool:
    """Return true if a future is not done. This runs for each future of each poll, so it avoids the future's lock."""
    return future._state in (PENDING, RUNNING)


def _complete(future: Future[Any], end: Any) -> None:
    """Complete a future with the final status of its task, or with an error."""
    with suppress(InvalidStateError):  # It was cancelled.
        try:
            if isinstance(end, Exception):
                raise end
            result = getattr(future, "read", result_of)(end)
        except Exception as error:
            future.set_exception(error.with_traceback(None))
        else:
            future.set_result(result)


#: Maximum number of tasks in one request, which lists them in its URL.
GROUP_MAX = 500

#: Maximum number of concurrent requests. A node waits for at most 65,536 tasks of all its clients.
THREADS_MAX = 32

#: Number of small groups at which some are merged, and the time in seconds that their threads get to return them to the
#: queue.
SMALL_GROUPS_MAX = 8
MERGE_PAUSE = 0.002

#: Time in seconds for which a request waits: usually, and if other groups wait for a thread.
WAIT = LONG_POLL
CROWDED_WAIT = 0.25

#: Pause in seconds after a response, for each unfinished task. The node's work for a poll grows with their number.
PAUSE_PER_TASK = 0.00005

#: Time in seconds for which an idle thread waits for new tasks. It is short, because the thread keeps the connections
#: of a dropped client open.
THREAD_IDLE_MAX = 0.05
