"""Handles for submitted tasks.

In this file, a *view* is the JSON status of a task, as a node returns it. ``Wait`` tells the attempt in which the code
runs, if there is one, that it waits for a task, so that it lends its slot.

There are two ways to wait. ``await task`` leaves the waiting to ``Ends``, which has one thread for all tasks of the
client. The other methods poll with the generator ``Task._end``, which yields ``PENDING`` between its requests, and
finally the view. ``ready`` runs that generator in this thread, and leaves out each ``PENDING``.
"""

from __future__ import annotations

import asyncio
import warnings
from collections.abc import Generator, Iterable, Iterator, Mapping
from operator import attrgetter
from typing import TYPE_CHECKING, Any, Generic

from ._base.text import printable
from ._calls.changes import Changes, changed_fields
from ._calls.guesses import no_attribute
from ._calls.status import TaskStatus
from ._ends import Ends, ReadFuture, check_kind
from ._forms.fields import state_of
from ._forms.resources import Resources
from ._forms.values import dumps
from ._http import escape
from ._http.polling import PENDING, Steps, end_of, poll, ready
from ._http.threads import each_in_own_thread
from ._submission.describe import resolve
from ._submission.previews import preview
from ._submission.signals import describe_signal
from ._submission.unserved import Unserved
from .attempts import Wait
from .batch._outputs import Absences, pieces, report_of, whole_result
from .steps.views import Step, step_of
from .tasks import Call, TaskFunction

if TYPE_CHECKING:
    from datetime import datetime, timedelta

    from typing_extensions import TypeVar, Unpack

    #: A date, or a time from now.
    When = datetime | timedelta
    R_co = TypeVar("R_co", covariant=True, default=Any)
else:
    from typing import TypeVar

    R_co = TypeVar("R_co", covariant=True)

#: The default of an argument for which ``None`` is a value.
_ABSENT: Any = ...


class Task(Generic[R_co]):
    """A handle for a submitted task. Call :meth:`result` or ``await`` the task to get its result."""

    def __init__(
        self,
        ends: Ends,
        id: str,
        of: TaskFunction[Any, Any] | None = None,
        function: TaskFunction[Any, Any] | None = None,
    ) -> None:
        #: The function whose task type the task must have, if the caller expects one.
        self._of = of
        #: The function whose annotation applies to the result. Unlike ``of``, it does not refuse another kind.
        self._function = of or function
        #: Waits for tasks to finish. It is pinned to the current cluster, because another one could reuse the id.
        self._ends = ends.pinned()
        self._http = self._ends.http
        #: True if the handle comes from an asynchronous call, so that blocking the loop is probably a mistake.
        self._is_for_async = False
        #: The id of the task, such as ``t42``.
        self.id = id

    def __repr__(self) -> str:
        return f"Task({self.id})"

    if not TYPE_CHECKING:

        def __getattr__(self, name):
            raise no_attribute("a task", name)

    def __await__(self) -> Generator[Any, None, R_co]:
        # One thread waits for all tasks. So a long wait neither blocks the loop nor occupies its threads.
        future = ReadFuture(self._result_of)
        future.add_done_callback(Wait(self.id).end)
        self._ends.add([(self.id, future)])
        return asyncio.wrap_future(future).__await__()

    def status(self) -> TaskStatus:
        """Return the task's state, progress and history."""
        self._warn_in_loop("status_async()")
        return TaskStatus(self._http.send("GET", f"/v1/tasks/{escape(self.id)}").json())

    async def status_async(self) -> TaskStatus:
        """Return the task's status, without blocking the event loop."""
        return await asyncio.to_thread(self.status)

    def cancel(self, reason: str = "") -> None:
        """Cancel the task. If it has already finished, it keeps its result, and this method raises an error."""
        self._warn_in_loop("cancel_async()")
        self._http.send("POST", f"/v1/tasks/{escape(self.id)}/cancel", {"reason": reason}, repeatable=True)

    async def cancel_async(self, reason: str = "") -> None:
        """Cancel the task, without blocking the event loop."""
        await asyncio.to_thread(self.cancel, reason)

    def replay(
        self,
        *,
        from_step: str | None = None,
        keep_steps: str | Iterable[str] = (),
        repeat_steps: str | Iterable[str] = (),
        resources: Resources | None = None,
        **changes: Unpack[Changes],
    ) -> Task[R_co]:
        """Rerun a task that failed permanently or was lost, and return the new task.

        Calling this again returns the same new task. Options such as ``timeout`` override the original task's options.
        ``resources``, ``needs`` and ``headers`` are merged by name: zero removes a resource, and ``None`` removes a
        label or a header. The step ``from_step`` and all later steps run again, regardless of what they stored.

        If steps were undone, the replay repeats the first of them and all later steps, with new idempotency keys. That
        includes finished steps without an undo task, such as a payout. The replay is refused until each of these is
        either in ``keep_steps``, which keeps its value, or in ``repeat_steps``. It is also refused until ``keep_steps``
        names the steps that ran after a failure that the replay repeats, and if a dependency of the task has failed and
        was not replayed.

        If ``keep_steps`` names a ``map`` or a ``call`` with failed children, only those children run again.

        A child that has not succeeded resumes after its kept steps, if the replay gives it the same task type and
        input. The replay pauses if it leaves out a child that has finished any work. A sleep that had not elapsed
        starts again in full. A repeated wait gets its queued signal again, but discards a plain signal.
        """
        fields = changed_fields(changes, resources) | ({} if from_step is None else {"from_step": from_step})
        for field, names in (("keep_steps", keep_steps), ("repeat_steps", repeat_steps)):
            if listed := [names] if isinstance(names, str) else list(names):
                fields[field] = listed
        response = self._http.send("POST", "/v1/tasks:replay", {"tasks": [self.id], **fields}, repeatable=True)
        [found] = response.json()["tasks"]
        if fields and not found["fresh"]:
            message = f"{self.id} was replayed before as {found['replay']}, so the changes were not applied"
            warnings.warn(message, RuntimeWarning, stacklevel=2)
        if "warning" in found:
            warnings.warn(found["warning"], RuntimeWarning, stacklevel=2)
        return Task(self._ends, found["replay"], self._of, self._function)

    def signal(self, name: str, value: Any = None) -> None:
        """Send the value that :meth:`tenure.Attempt.signal` returns. The task does not have to be waiting yet.

        Sending the same value again is harmless. Raises :class:`Conflict` if the signal already has a different value,
        or has timed out. If the task has finished, the error has the code ``ended``.
        """
        path = f"/v1/tasks/{escape(self.id)}/signals/{escape(name)}"
        self._http.send("POST", path, {"value": dumps(value)}, repeatable=True)

    def send(self, name: str, value: Any = None, *, id: str | None = None) -> None:
        """Add a signal to the task's queue. The task consumes signals with the same name in order, each only once.

        ``id`` is an idempotency key: a second signal with the same name and ``id`` has no effect. If the task
        may finish before it takes the signal, use :meth:`tenure.Client.signal_with_start`.
        """
        path = f"/v1/tasks/{escape(self.id)}/signals/{escape(name)}/queue"
        self._http.send("POST", path, describe_signal(value, id), repeatable=True)

    def resume(
        self,
        *,
        step: str | None = None,
        value: Any = _ABSENT,
        rerun: bool = False,
        input: Any = _ABSENT,
        restart: bool = False,
        result: Any = _ABSENT,
    ) -> None:
        """Resume a paused task immediately. Raises :class:`Conflict` if the task is not paused.

        With ``step``, either pass a ``value`` for that step, or ``rerun`` to run the step again. ``input`` replaces the
        task's arguments: pass the single argument, or ``function.with_args(…)``. ``result`` finishes the task with that
        result, and undoes nothing. ``restart`` is for a task that has reached the maximum number of steps: every step
        runs again with a new idempotency key, and nothing is undone.

        ``rerun`` undoes nothing, and repeats no other step. The step keeps its idempotency key and its first undo task,
        and a child gets a new key if its input has changed. A :class:`RuntimeWarning` precedes the rerun of a step with
        an undo task, and of a wait whose queued signal is followed by finished steps.
        """
        body = {name: it for name, it in (("step", step), ("rerun", rerun), ("restart", restart)) if it}
        if value is not _ABSENT:
            body["value"] = dumps(value)
        if input is not _ABSENT:
            call = input if isinstance(input, Call) else Call(self._function or "", [input])
            body["input"] = resolve(call)[0]["payload_text"]
        if result is not _ABSENT:
            body["result"] = dumps(result)
        path = f"/v1/tasks/{escape(self.id)}/resume"
        if rerun and (warning := preview(self._http, path, body).get("warning")):
            warnings.warn(warning, RuntimeWarning, stacklevel=2)
        self._http.send("POST", path, body)

    def skip(self, name: str) -> None:
        """End the named sleep immediately, or make the wait for the named signal time out.

        This also works before the task has reached the sleep or the wait.
        """
        self._http.send("POST", f"/v1/tasks/{escape(self.id)}/steps/skip", {"name": name}, repeatable=True)

    def steps(self) -> list[Step]:
        """Return the task's steps, in the order in which they were first stored."""
        rows = self._http.rows(f"/v1/tasks/{escape(self.id)}/steps", "steps")
        return sorted(map(step_of, rows), key=attrgetter("number"))

    def result(self, timeout: float | None = None) -> R_co:
        """Wait until the task has finished, and return its result.

        Raises :class:`TaskFailed` if the task has no result, and :class:`TimeoutError` after ``timeout`` seconds. If
        you call this inside a task, the calling task lends its slot to other tasks while it waits. If no worker can run
        the task, this logs a warning after a few seconds, and keeps waiting.
        """
        self._warn_in_loop("result_async()")
        with Wait(self.id):
            result: R_co = self._result_of(next(ready(self._end(timeout))))
            return result

    async def result_async(self, timeout: float | None = None) -> R_co:
        """Wait like :meth:`result`, without blocking the event loop. Without a timeout, this is ``await task``."""
        if timeout is None:
            return await self
        with Wait(self.id):
            [view] = [step async for step in each_in_own_thread(self._end(timeout)) if step is not PENDING]
        result: R_co = await self._result_off_loop(view)
        return result

    def stdout(self, timeout: float | None = None) -> Iterator[bytes]:
        """Wait until a command has finished or failed, and yield its complete output in chunks of up to 2 MiB.

        Raises :class:`TimeoutError` if the command has not finished after ``timeout`` seconds, and :class:`TenureError`
        if the output is missing or corrupt. Corruption may be detected only after the last chunk.
        """
        return self._output("stdout", timeout)

    def stderr(self, timeout: float | None = None) -> Iterator[bytes]:
        """Yield a command's stderr, like :meth:`stdout`. A long stderr is stored in full only for a task in a job."""
        return self._output("stderr", timeout)

    def _output(self, stream: str, timeout: float | None) -> Iterator[bytes]:
        with Wait(self.id):
            view = next(ready(self._end(timeout)))
        yield from pieces(self._http, view, stream)

    def _end(self, timeout: float | None) -> Steps[Any]:
        """Yield ``PENDING`` between the requests, and finally the status of the task when it has ended."""
        # `unserved` logs a warning if no worker can run the task. It takes one task id for each task type, and the
        # type's name does not matter for a single task.
        unserved, awaited = Unserved(), {"": self.id}
        unserved.check(self._http, awaited)  # The first check sends no request.

        def has_ended(view: Mapping[str, Any]) -> bool:
            if unserved.is_due() and state_of(view) == "waiting":
                unserved.check(self._http, awaited)
            return bool(view["is_final"])

        view = yield from poll(self._http, f"/v1/tasks/{escape(self.id)}", has_ended, end_of(timeout))
        check_kind(view, self._of.kind if self._of else None)
        if not view["is_final"]:
            raise TimeoutError(f"task {self.id} is still {state_of(view)}{_wait_description(view)}")
        yield view

    def _result_of(self, view: Mapping[str, Any]) -> Any:
        """Return the result in a final status, without the envelope of a framework."""
        check_kind(view, self._of.kind if self._of else None)
        return whole_result(self._http, view, Absences(), self._function)

    async def _result_off_loop(self, view: Mapping[str, Any]) -> Any:
        """Return the same as ``_result_of``, which may have to download the output of a command."""
        return await asyncio.to_thread(self._result_of, view) if report_of(view) else self._result_of(view)

    def _warn_in_loop(self, coroutine: str) -> None:
        if self._is_for_async and asyncio._get_running_loop() is not None:
            warnings.warn(
                f"this call blocks the event loop; use `await task.{coroutine}`", RuntimeWarning, stacklevel=3
            )


def _wait_description(view: Mapping[str, Any]) -> str:
    """Describe the step at which a task waits or pauses, for an error message."""
    if view.get("pause"):
        return f": {printable(view['pause']['why'])}"
    return f" for `{printable(view['waits_for']['name'])}`" if view.get("waits_for") else ""
