"""The futures of an executor, and the thread that submits their tasks and acknowledges their results.

``Executor.submit`` only queues a task here, and returns its future. A background thread sends the queued tasks in
batches, and passes their ids to :mod:`._ends`, which waits for the results. The thread also *acknowledges* each
received result, which allows the cluster to evict the task's record early. If the cluster is full, the thread waits and
retries.

The thread's loop is ``Sender._run``. It takes a batch from the queue (``_take_batch``), sends it (``_submit``), and
gives the futures their ids (``_watch_submitted``). An ``Ends`` object has the connection to the cluster (``http``), and
completes each future that is added to it when its task ends.

A cancellation sets the future's ``_wants_cancel``. What follows depends on how far its task has got:

* If it is still queued, the future is cancelled immediately, and ``_take_batch`` skips it.
* If its submission is in flight, the thread withdraws it when the response arrives.
* If it has an id, the cancelling thread asks the cluster to withdraw it.

To *withdraw* a task is to cancel it only if it has not started. A *description* is the JSON object with which a task is
submitted.
"""

from __future__ import annotations

import atexit
import logging
import math
import sys
import threading
import time
from collections import deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures._base import CANCELLED, FINISHED, PENDING, RUNNING
from contextlib import suppress
from itertools import chain
from typing import Any, TypeVar

from ._ends import GROUP_MAX, Ends
from ._fork import OwnFuture, process
from ._http.parent import parent_header
from ._http.polling import OUTAGE_TIMEOUT
from ._submission.hooks import tell_submitted
from ._submission.unserved import Unserved
from .attempts import Wait
from .batch._outputs import Absences, whole_result
from .errors import TaskFailed, TenureError, Unavailable
from .submitted import Task
from .tasks import TaskFunction

T = TypeVar("T")


class TaskFuture(OwnFuture[T]):
    """The future of a task. Only the cluster knows if the task has started, so ``cancel`` and ``running`` ask it."""

    # `_state`, `_condition` and `_invoke_callbacks` are private parts of the standard `concurrent.futures.Future`.

    def __init__(self, sender: Sender, kind: str, function: TaskFunction[Any, Any] | None) -> None:
        super().__init__()
        self._sender = sender
        self._kind = kind
        self._function = function
        #: The header that names the submitting task as the parent, if this code runs in a task.
        self._parent = parent_header()
        #: The id of the task, as soon as it is recorded.
        self._id: str | None = None
        #: True from the moment at which its submission may have reached a node.
        self._is_sent = False
        #: True if the task should be cancelled unless it has started.
        self._wants_cancel = False
        # If this code runs in a task, that task lends its worker's slot to other tasks while it has unfinished futures.
        # There are too many ways to wait for a future to detect the wait itself.
        self._wait = Wait()
        if self._wait.is_reported:
            self.add_done_callback(self._wait.end)

    def read(self, view: Mapping[str, Any]) -> Any:
        """Return the result in the final status of the task."""
        return whole_result(self._sender._ends.http, view, Absences(), self._function)

    def cancel(self) -> bool:
        if not self.done() and not super().running():
            self._sender.withdraw([self], wait=True)
        return self.cancelled()

    def running(self) -> bool:
        if self._id is not None and not self.done() and not super().running() and self._sender.has_begun(self._id):
            with self._condition:
                self._state = RUNNING if self._state == PENDING else self._state
        return super().running()

    def result(self, timeout: float | None = None) -> T:
        self._await_end(timeout)
        return super().result(0)

    def exception(self, timeout: float | None = None) -> BaseException | None:
        self._await_end(timeout)
        return super().exception(0)

    def set_result(self, result: T) -> None:
        if self._id is not None:
            self._sender.acknowledge(self._id)
        super().set_result(result)

    def set_exception(self, exception: BaseException | None) -> None:
        if self._wants_cancel and isinstance(exception, TaskFailed) and exception.state == "cancelled":
            self._mark_cancelled()
        if not self.cancelled():
            super().set_exception(exception)

    def _await_end(self, timeout: float | None) -> None:
        if self._state != FINISHED:
            with (condition := self._condition):
                _wait_for(condition, self.done, timeout)

    def _invoke_callbacks(self) -> None:
        try:
            super()._invoke_callbacks()  # type: ignore[misc]
        finally:
            self._sender.forget(self)  # A shutdown waits for the callbacks, too.

    def _mark_cancelled(self) -> None:
        """Mark the future as cancelled, since its task will never run. This wakes ``wait`` and ``as_completed``."""
        super().cancel()
        with self._condition:
            if self._state == CANCELLED:
                self.set_running_or_notify_cancel()


class Sender:
    """Submits the tasks that one process has given to an executor, and tracks their futures."""

    def __init__(self, ends: Ends, *, on_end: Callable[[], None] | None, is_forked: bool) -> None:
        # The following two differ only if `tenure dev` restarts as a new cluster, in which old ids mean nothing.
        #: Has the transport for new tasks, which follows such a restart.
        self._ends_for_new_tasks = ends
        #: Waits for results. It stays with the cluster that has recorded the latest tasks (see ``_pin_to_cluster``).
        self._ends = ends
        #: Warns about tasks that no worker can run.
        self._unserved = Unserved()
        #: Called by the thread when it ends.
        self._on_end = on_end
        self._is_forked = is_forked
        #: Identifies the process that has created this object, so that a forked child can tell that it is not its own.
        self._process = process()
        self._changed = threading.Condition()
        #: The futures whose tasks wait to be submitted, each with the description of its task.
        self._queued: deque[tuple[TaskFuture[Any], dict[str, Any]]] = deque()
        #: All futures that are not done, the oldest first.
        self._unfinished: dict[TaskFuture[Any], None] = {}
        #: The futures whose tasks are being submitted.
        self._batch: dict[TaskFuture[Any], dict[str, Any]] = {}
        #: The tasks whose results this process has, and has not acknowledged yet.
        self._unacknowledged: list[str] = []
        #: The tasks whose acknowledgement has failed, as in an outage. It is retried if the cluster is full.
        self._failed_acknowledgements: deque[str] = deque(maxlen=FAILED_ACKNOWLEDGEMENTS_MAX)
        self._acknowledge_at = 0.0
        self._warn_at = 0.0
        self._is_closed = False
        self._thread = threading.Thread(target=self._run, name="tenure-send", daemon=True)

    def start(self) -> None:
        """Start the thread, unless that was done."""
        with self._changed:
            if self._thread.ident is not None:
                return
            # The thread ends with the program, which may forget the shutdown.
            atexit.register(self._flush)
            if self._is_forked and "multiprocessing.util" in sys.modules:
                # A process of that module ends without the functions of `atexit`.
                sys.modules["multiprocessing.util"].Finalize(self, self._flush, exitpriority=0)
            self._thread.start()

    def add(self, description: dict[str, Any], function: TaskFunction[Any, Any] | None) -> TaskFuture[Any]:
        """Return the future of a new task. The annotation of its function gives the result its types."""
        with self._changed:
            if self._is_closed:
                raise RuntimeError(CLOSED)
            if not self._queued:  # Otherwise the thread is awake.
                self.start()
                self._changed.notify_all()
            future: TaskFuture[Any] = TaskFuture(self, description["kind"], function)
            self._queued.append((future, description))
            self._unfinished[future] = None
        return future

    def withdraw(self, futures: Iterable[TaskFuture[Any]], *, wait: bool = False) -> None:
        """Cancel each of these futures whose task has not started.

        For a task that is being submitted, this happens afterwards, and ``wait`` waits for it.
        """
        with self._changed:
            to_cancel = [future for future in futures if future in self._unfinished]
            for future in to_cancel:
                future._wants_cancel = True
            unsent = [future for future in to_cancel if not future._is_sent]
            recorded = [future for future in to_cancel if future._id is not None]
        for future in unsent:
            future._mark_cancelled()
        self._withdraw_recorded(recorded)
        if wait and threading.current_thread() is not self._thread:
            with self._changed:
                self._changed.wait_for(lambda: self._batch.keys().isdisjoint(to_cancel), self._ends.http.timeout)

    def forget(self, future: TaskFuture[Any]) -> None:
        """Note the end of a future."""
        if self._process != process():
            return  # A thread of the parent may have held the lock at the fork.
        with self._changed:
            self._unfinished.pop(future, None)
            if not self._unfinished and self._is_closed:
                self._changed.notify_all()

    def acknowledge(self, id: str) -> None:
        """Queue an acknowledgement, which lets the cluster evict the task's record when its quota is nearly full."""
        with self._changed:
            self._unacknowledged.append(id)
            if len(self._unacknowledged) == 1:
                self._acknowledge_at = time.monotonic() + ACKNOWLEDGE_DELAY
                self._changed.notify_all()

    def has_begun(self, id: str) -> bool:
        """Return true if the task is known to have had an attempt."""
        try:
            return bool(Task(self._ends, id).status()["attempts"])
        except TenureError:
            return False

    def close(self, *, cancel_futures: bool) -> None:
        """Take no more tasks."""
        with self._changed:
            self._is_closed = True
            self._changed.notify_all()
            to_cancel = list(self._unfinished) if cancel_futures else []
        self.withdraw(to_cancel)

    def release(self) -> None:
        """Let the thread end once all futures are done, because the executor is not used any more.

        The garbage collector may call this at any point of any thread, so it must not wait for the lock.
        """
        self._is_closed = True
        if self._changed.acquire(blocking=False):
            self._changed.notify_all()
            self._changed.release()

    def stop_tasks(self) -> None:
        """Cancel the tasks of all futures, including the running ones."""
        with self._changed:
            ids = [future._id for future in self._unfinished if future._id is not None]
        for id in ids:
            with suppress(TenureError):  # It has just ended.
                Task(self._ends, id).cancel(REASON)

    def join(self) -> None:
        """Wait until all futures have ended, after :meth:`close`."""
        with self._changed:
            _wait_for(self._changed, lambda: not self._unfinished, None)

    def _withdraw_recorded(self, futures: Sequence[TaskFuture[Any]]) -> None:
        """Ask the cluster to withdraw tasks that have an id, and cancel the futures of the withdrawn ones."""
        for first in range(0, len(futures), GROUP_MAX):
            by_id = {future._id: future for future in futures[first : first + GROUP_MAX] if future._id is not None}
            body = {"tasks": [*by_id], "reason": REASON}
            try:
                withdrawn = self._ends.http.send("POST", "/v1/tasks:withdraw", body, repeatable=True).json()["tasks"]
            except TenureError:
                return  # The tasks may run, so their futures stay open.
            for id in withdrawn:
                by_id[id]._mark_cancelled()

    def _flush(self) -> None:
        """Submit what is left when the program ends. It cannot wait for results, because that may need new threads."""
        if self._process != process():
            return  # A child inherits the functions of `atexit`.
        with self._changed:
            self._is_closed = True
            self._changed.notify_all()
            self._changed.wait_for(lambda: not self._queued and not self._batch, OUTAGE_TIMEOUT)
            self._changed.wait_for(lambda: not self._unacknowledged, EXIT_ACKNOWLEDGE_TIMEOUT)

    def _run(self) -> None:
        """Submit new tasks and acknowledge results in batches, until all tasks have ended after the shutdown."""
        while True:
            with self._changed:
                # The previous batch has been submitted, which `withdraw` and `_flush` may be waiting for.
                self._batch = {}
                self._changed.notify_all()

                # Sleep while there is nothing to do.
                if not (self._queued or self._unacknowledged or self._is_finished()):
                    self._changed.wait(RELEASE_DELAY_MAX)
                if self._queued or self._unacknowledged:
                    # Continue as soon as a task is queued, or else when the acknowledgements are due.
                    self._changed.wait_for(lambda: self._queued, self._acknowledge_at - time.monotonic())
                    self._batch = self._take_batch()
                elif self._is_finished():
                    break

            # Talk to the cluster without holding the lock.
            self._submit(self._batch)
            self._acknowledge_if_due()
            if self._unserved.is_due():
                self._unserved.check(self._ends.http, self._oldest_tasks())
        atexit.unregister(self._flush)
        if self._on_end is not None:
            self._on_end()

    def _is_finished(self) -> bool:
        return self._is_closed and not self._unfinished

    def _oldest_tasks(self) -> dict[str, str]:
        """Return the id of the oldest unfinished task of each kind."""
        with self._changed:
            return {future._kind: future._id for future in reversed(self._unfinished) if future._id is not None}

    def _acknowledge_if_due(self) -> None:
        with self._changed:
            ids = self._unacknowledged[:] if time.monotonic() >= self._acknowledge_at else []
        if not ids:
            return
        self._failed_acknowledgements.extend(self._post_acknowledgements(ids))
        with self._changed:
            del self._unacknowledged[: len(ids)]
            self._acknowledge_at = time.monotonic() + ACKNOWLEDGE_DELAY

    def _post_acknowledgements(self, ids: list[str]) -> list[str]:
        """Send acknowledgements until a request fails, and return the ids that were not acknowledged."""
        for first in range(0, len(ids), GROUP_MAX):
            body = {"tasks": ids[first : first + GROUP_MAX]}
            try:
                self._ends.http.send(
                    "POST", "/v1/tasks:acknowledge", body, repeatable=True, timeout=OUTAGE_TIMEOUT, brief=True
                )
            except TenureError:
                return ids[first:]
        return []

    def _wait_for_quota(self, refusal: Exception, begin: float) -> None:
        """Pause before the next try of a submission that has been refused since ``begin``."""
        now = time.monotonic()
        if now >= max(begin + PAUSE_MAX, self._warn_at):
            self._warn_at = now + WARNING_INTERVAL
            logging.getLogger("tenure").warning("waiting for free space in the cluster: %s", refusal)
        # Acknowledged results can be evicted, which may free the space that the submission needs.
        self._acknowledge_if_due()
        self._failed_acknowledgements = deque(
            self._post_acknowledgements(list(self._failed_acknowledgements)), FAILED_ACKNOWLEDGEMENTS_MAX
        )
        # Pausing for as long as the wait has lasted so far doubles the pause each time.
        time.sleep(min(max(now - begin, ACKNOWLEDGE_DELAY), PAUSE_MAX))

    def _take_batch(self) -> dict[TaskFuture[Any], dict[str, Any]]:
        """Remove the next batch from the queue, and skip the cancelled futures."""
        batch: dict[TaskFuture[Any], dict[str, Any]] = {}
        size = 0
        while self._queued and len(batch) < GROUP_MAX:
            future, description = self._queued[0]
            size += _size(description)
            # The tasks of a request have one parent.
            if batch and (size > BATCH_BYTES or future._parent != next(iter(batch))._parent):
                break
            self._queued.popleft()
            if not future._wants_cancel:
                future._is_sent, batch[future] = True, description
        return batch

    def _submit(self, batch: dict[TaskFuture[Any], dict[str, Any]]) -> None:
        """Submit a batch, and retry for as long as the cluster is full."""
        http, begin = self._ends_for_new_tasks.http, time.monotonic()
        while batch:
            body, parent = {"tasks": [*batch.values()]}, next(iter(batch))._parent
            try:
                reply = http.send(
                    "POST", "/v1/tasks:batch", body, headers=parent, repeatable=True, timeout=OUTAGE_TIMEOUT
                )
                self._pin_to_cluster()
                futures = {recorded["id"]: future for recorded, future in zip(reply.json()["tasks"], batch)}
                for id, future in futures.items():
                    # Tell the submission hooks the id of the task.
                    tell_submitted(batch[future], id)
                return self._watch_submitted(futures)
            except Exception as error:
                if not _is_busy_or_full(error):
                    return self._fail_or_split(batch, error)
                self._wait_for_quota(error, begin)
                to_cancel = {future for future in batch if future._wants_cancel}
                batch = {future: description for future, description in batch.items() if future not in to_cancel}
                for future in to_cancel:
                    future._mark_cancelled()
        return None

    def _pin_to_cluster(self) -> None:
        """Switch to the cluster that has just responded. If it is new, the old results need no acknowledgement."""
        ends = self._ends_for_new_tasks.pinned()
        if ends is not self._ends:
            with self._changed:
                self._ends = ends
                self._unacknowledged.clear()
                self._failed_acknowledgements.clear()

    def _fail_or_split(self, batch: dict[TaskFuture[Any], dict[str, Any]], error: Exception) -> None:
        """Fail the futures of a batch, or submit their tasks one by one to find the task that has caused the error."""
        if isinstance(error, Unavailable) or len(batch) == 1:
            _fail(batch, error)
        else:  # The error may concern a single task.
            for future, description in batch.items():
                self._submit({future: description})

    def _watch_submitted(self, futures: dict[str, TaskFuture[Any]]) -> None:
        """Give the futures the ids of their recorded tasks, and start to wait for the results."""
        with self._changed:
            for id, future in futures.items():
                future._id = id
                # If this code runs in a task, its worker reports which task it waits for.
                future._wait.name(id)
            to_cancel = [future for future in futures.values() if future._wants_cancel]
        try:
            self._ends.add(futures.items())
        except RuntimeError as error:  # The program ends, so it can start no thread. The tasks are submitted.
            _fail(futures.values(), error)
        self._withdraw_recorded(to_cancel)


def _wait_for(changed: threading.Condition, is_met: Callable[[], bool], timeout: float | None) -> None:
    """Wait like ``changed.wait_for``, but never miss Ctrl-C.

    If a signal arrives just before CPython blocks on a lock, its handler runs only after that wait.
    """
    end = math.inf if timeout is None else time.monotonic() + timeout
    while not is_met() and (left := end - time.monotonic()) > 0:
        changed.wait(min(left, SIGNAL_DELAY_MAX))


def _size(description: dict[str, Any]) -> int:
    """Return the bytes of the input and the headers of a task."""
    texts = [description["payload_text"], *chain.from_iterable(description.get("headers", {}).items())]
    return len("".join(texts).encode("utf-8", "replace"))


def _is_busy_or_full(error: Exception) -> bool:
    return isinstance(error, TenureError) and (error.code == "busy" or error._reason == "cluster-full")


def _fail(futures: Iterable[TaskFuture[Any]], error: Exception) -> None:
    for future in futures:
        if not future.done():
            future.set_exception(error)


CLOSED = "cannot schedule new futures after shutdown"

#: The reason that a cancelled task shows.
REASON = "its future was cancelled"

#: Size of the inputs and headers in one request above which no further task is added.
BATCH_BYTES = 512 * 1024

#: Time in seconds for which acknowledgements are collected, because each request is an entry in the log.
ACKNOWLEDGE_DELAY = 0.05

#: Time in seconds for which the program waits for the last acknowledgements when it exits.
EXIT_ACKNOWLEDGE_TIMEOUT = 2.0

#: Number of failed acknowledgements that are kept. The records of older ones stay until they expire.
FAILED_ACKNOWLEDGEMENTS_MAX = 100_000

#: The longest pause between two submissions to a full cluster, in seconds. A shorter wait gets no warning.
PAUSE_MAX = 1.0

#: Seconds after which a wait for futures lets the handlers of pending signals run.
SIGNAL_DELAY_MAX = 0.25

#: Seconds after which the thread notices a call of ``Sender.release`` that could not wake it.
RELEASE_DELAY_MAX = 2.0

#: Seconds between two warnings about a full cluster.
WARNING_INTERVAL = 60.0
