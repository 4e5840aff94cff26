"""Tasks as clients submit them and wait for them."""

from __future__ import annotations

import asyncio
import uuid
import warnings
from collections.abc import Generator, Iterator, Mapping
from operator import attrgetter, itemgetter
from typing import TYPE_CHECKING, Any, Generic

from ._base.text import json_text, printable
from ._calls.changes import Changes, changed_fields
from ._calls.options import RunOptions as RunOptions
from ._calls.options import SubmitOptions as SubmitOptions
from ._ends import Ends, ReadFuture, check_kind
from ._forms.arguments import encode
from ._forms.fields import result_of, state_of
from ._forms.resources import Resources
from ._forms.values import dumps, to_json, with_sorted_sets
from ._http import escape
from ._http.polling import Steps, end_of, poll, ready
from ._submission.describe import call_of as call_of
from ._submission.describe import resolve
from ._submission.released import describe as describe
from ._submission.released import planned as planned
from ._submission.released import running as running
from .attempts import Wait
from .batch.outputs import pieces
from .errors import Conflict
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
    """A submitted task. ``await task`` returns its result, too."""

    def __init__(
        self, ends: Ends, id: str, conflict: str | None = None, of: TaskFunction[Any, Any] | None = None
    ) -> None:
        self._of = of
        self._conflict = conflict
        self._ends = ends
        self._http = ends.http
        #: The id of the task, such as ``t42``.
        self.id = id

    def __repr__(self) -> str:
        return f"Task({self.id})"

    def __await__(self) -> Generator[Any, None, R_co]:
        self._check_kind()
        # One thread waits for all tasks. So a long wait neither blocks the loop nor occupies its threads.
        future = ReadFuture(self._result_of)
        future.add_done_callback(Wait(self.id).end)
        self._ends.add([(self.id, future)])
        return asyncio.wrap_future(future).__await__()

    def status(self) -> Any:
        """Return the state of the task and its history.

        A task with steps also has ``step_count``, and at times ``waits_for`` (a step), ``pause`` or ``is_closing``.
        """
        return self._http.send("GET", f"/v1/tasks/{escape(self.id)}").json()

    def cancel(self, reason: str = "") -> None:
        """Cancel the task. A task that has ended keeps its result, and this raises an error."""
        self._http.send("POST", f"/v1/tasks/{escape(self.id)}/cancel", {"reason": reason}, repeatable=True)

    def replay(
        self, *, from_step: str | None = None, resources: Resources | None = None, **changes: Unpack[Changes]
    ) -> Task[R_co]:
        """Run a task again that has failed for good or was lost, and return the new task. A later call returns it, too.

        Options such as ``timeout`` replace those of the task. ``resources``, ``needs`` and ``headers`` change by name:
        zero removes an amount, and ``None`` a text. ``from_step`` and all later steps run again, whatever they stored.
        """
        fields = changed_fields(changes, resources) | ({} if from_step is None else {"from_step": from_step})
        answer = self._http.send("POST", "/v1/tasks:replay", {"tasks": [self.id], **fields}, repeatable=True)
        [found] = answer.json()["tasks"]
        if fields and not found["fresh"]:
            message = f"{self.id} was replayed before as {found['replay']}, so the changes were not applied"
            warnings.warn(message, RuntimeWarning, stacklevel=2)
        if "warning" in found:
            warnings.warn(found["warning"], RuntimeWarning, stacklevel=2)
        return Task(self._ends, found["replay"], self._conflict, self._of)

    def signal(self, name: str, value: Any) -> None:
        """Send the value that :meth:`tenure.Attempt.signal` returns, also before the task waits for it.

        Sending it again is harmless. Raises :class:`Conflict` if the signal has another value, or has timed out.
        """
        path = f"/v1/tasks/{escape(self.id)}/signals/{escape(name)}"
        self._http.send("POST", path, {"value": with_sorted_sets(dumps(value))}, repeatable=True)

    def send(self, name: str, value: Any = None, *, id: str | None = None) -> None:
        """Add a signal to the queue of the task. Its waits take the signals of a name in order, each once.

        A repetition with the same name and ``id`` changes nothing.
        """
        path = f"/v1/tasks/{escape(self.id)}/signals/{escape(name)}/queue"
        body = {"value": dumps(value), "id": uuid.uuid4().hex if id is None else id}
        self._http.send("POST", path, body, repeatable=True)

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
        """End the pause of the task at once. Raises :class:`Conflict` if it does not pause.

        A ``step`` gets a ``value``, or runs again with ``rerun``. ``input`` replaces the arguments: give the only one,
        or ``function.with_args(…)``. A ``result`` ends the task, and undoes nothing. ``restart`` is for a task at the
        limit of steps: it runs every step again with new keys, and undoes nothing.
        """
        body = {name: it for name, it in (("step", step), ("rerun", rerun), ("restart", restart)) if it}
        if value is not _ABSENT:
            body["value"] = json_text(to_json(value, is_exact=True))
        if input is not _ABSENT:
            body["input"] = resolve(input, ())[0]["payload_text"] if isinstance(input, Call) else encode([input], {})
        if result is not _ABSENT:
            body["result"] = dumps(result)
        self._http.send("POST", f"/v1/tasks/{escape(self.id)}/resume", body)

    def skip(self, name: str) -> None:
        """End the sleep with this name at once, or let the wait for this signal time out, also before it has begun."""
        self._http.send("POST", f"/v1/tasks/{escape(self.id)}/steps/skip", {"name": name}, repeatable=True)

    def steps(self) -> list[Step]:
        """Return the steps of the task, in the order in which they were stored first."""
        rows = self._http.rows(f"/v1/tasks/{escape(self.id)}/steps", "steps")
        return sorted(map(step_of, rows), key=attrgetter("number"))

    def result(self, timeout: float | None = None) -> R_co:
        """Wait until the task has ended, and return its result.

        Raises :class:`TaskFailed` if it has none, and :class:`TimeoutError` after ``timeout`` seconds. A task that
        waits here lends its slot meanwhile. Raises :class:`Conflict` if its ``key`` belongs to another function.
        """
        with Wait(self.id):
            result: R_co = self._result_of(next(ready(self._end(timeout))))
            return result

    def stdout(self, timeout: float | None = None) -> Iterator[bytes]:
        """Wait until a command has ended, even with a failure, and yield its whole output in pieces of at most 2 MiB.

        Raises :class:`TimeoutError` if it has not ended after ``timeout`` seconds, and :class:`TenureError` if the
        output is missing or damaged. Damage may show only after the last piece.
        """
        return self._output("stdout", timeout)

    def stderr(self, timeout: float | None = None) -> Iterator[bytes]:
        """Yield the stderr of a command, like :meth:`stdout`. A long one is stored whole only in a job."""
        return self._output("stderr", timeout)

    def _output(self, stream: str, timeout: float | None) -> Iterator[bytes]:
        with Wait(self.id):
            view = next(ready(self._end(timeout)))
        yield from pieces(self._http, view, stream)

    def _end(self, timeout: float | None) -> Steps[Any]:
        """Yield the status of the task when it has ended."""
        self._check_kind()
        view = yield from poll(self._http, f"/v1/tasks/{escape(self.id)}", itemgetter("is_final"), end_of(timeout))
        check_kind(view, self._of.kind if self._of else None)
        if not view["is_final"]:
            raise TimeoutError(f"task {self.id} is still {state_of(view)}{_obstacle(view)}")
        yield view

    def _result_of(self, view: Mapping[str, Any]) -> Any:
        """Return the result in a final status, without the envelope of a framework."""
        if self._of is None:
            return result_of(view)
        check_kind(view, self._of.kind)
        unwrap = self._of._shown_result
        return unwrap(result_of(view)) if unwrap else result_of(view)

    def _check_kind(self) -> None:
        if self._conflict:
            raise Conflict(self._conflict, code="conflict", hint="give each function its own key")


def _obstacle(view: Mapping[str, Any]) -> str:
    """Return the words for the step at which a task waits or pauses."""
    if view.get("pause"):
        return f": {printable(view['pause']['why'])}"
    return f" for `{printable(view['waits_for']['name'])}`" if view.get("waits_for") else ""
