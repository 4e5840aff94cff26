"""Tasks as clients submit them and wait for them."""

from __future__ import annotations

import asyncio
import uuid
from collections.abc import Generator, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import Future
from datetime import datetime, timedelta
from operator import itemgetter
from typing import TYPE_CHECKING, Any, Generic, TypedDict

from ._ends import Ends
from ._forms import arguments
from ._forms.fields import millis, moment, result_of, state_of
from ._http import escape
from ._http.polling import Steps, end_of, poll, ready
from .attempts import Wait
from .batch.outputs import pieces
from .tasks import Call, TaskFunction

if TYPE_CHECKING:
    from typing_extensions import TypeVar

    #: A date, or a time from now.
    When = datetime | timedelta
    R_co = TypeVar("R_co", covariant=True, default=Any)
else:
    from typing import TypeVar

    R_co = TypeVar("R_co", covariant=True)


class Task(Generic[R_co]):
    """A submitted task. ``await task`` returns its result, too."""

    def __init__(self, ends: Ends, id: str) -> None:
        self._ends = ends
        self._http = ends.http
        #: The id of the task, such as ``t42``.
        self.id = id

    def __repr__(self) -> str:
        return f"Task({self.id})"

    def __await__(self) -> Generator[Any, None, R_co]:
        # One thread waits for all tasks. So a long wait neither blocks the loop nor occupies its threads.
        future: Future[Any] = Future()
        future.add_done_callback(Wait(self.id).end)
        self._ends.add([(self.id, future)])
        return asyncio.wrap_future(future).__await__()

    def status(self) -> Any:
        """Return the state of the task and its history."""
        return self._http.send("GET", f"/v1/tasks/{escape(self.id)}").json()

    def cancel(self, reason: str = "") -> None:
        """Cancel the task. A task that has ended keeps its result, and this raises an error."""
        self._http.send("POST", f"/v1/tasks/{escape(self.id)}/cancel", {"reason": reason}, repeatable=True)

    def result(self, timeout: float | None = None) -> R_co:
        """Wait until the task has ended, and return its result.

        Raises :class:`TaskFailed` if it has none, and :class:`TimeoutError` after ``timeout`` seconds. A task that
        waits here lends its slot meanwhile.
        """
        with Wait(self.id):
            result: R_co = result_of(next(ready(self._end(timeout))))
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
        view = yield from poll(self._http, f"/v1/tasks/{escape(self.id)}", itemgetter("is_final"), end_of(timeout))
        if not view["is_final"]:
            raise TimeoutError(f"task {self.id} is still {state_of(view)}")
        yield view


def call_of(
    kind: str | TaskFunction[Any, Any] | Call[Any], args: Sequence[Any], kwargs: Mapping[str, Any]
) -> Call[Any]:
    """Return the call for the arguments of a method whose other named arguments are options."""
    if isinstance(kind, Call):
        if args or kwargs:
            raise TypeError(f"a Call already contains its arguments; remove the extra ones: {[*args, *kwargs]!r}")
        return kind
    if isinstance(kind, str) and kwargs:
        raise TypeError(f"`{next(iter(kwargs))}` is not an option; use tenure.Call to give `{kind}` named arguments")
    return Call(kind, args, kwargs)


def describe(call: Call[Any], nodes: tuple[str, ...] = (), *, key: str | None = None) -> dict[str, Any]:
    """Return the description of a new task for these nodes. It always has a key, so that it can be sent again."""
    kind = call.kind
    if isinstance(kind, TaskFunction):
        kind._claim_kind(nodes)
        new: dict[str, Any] = {"kind": kind.kind, "payload_text": kind._parameters.encode(call.args, call.kwargs)}
        if kind.retries is not None:
            new["retries"] = kind.retries
        if kind.timeout is not None:
            new["timeout_ms"] = millis(kind.timeout)
    elif isinstance(kind, str):
        # The worker may be in any language, and a single list may stand for its arguments.
        text = arguments.encode(call.args, call.kwargs)
        new = {"kind": kind, "payload_text": text.rstrip() if call.args else text}
    else:
        raise TypeError(f"{kind!r} is not a task; mark the function with @tenure.task, so that workers can run it")
    # A token may allow only names with a certain beginning, which the kind has.
    new["once_key"] = key or f"{new['kind'][:400]}#{uuid.uuid4().hex}"
    new["queue"] = True
    return new


def keyless(new: Mapping[str, Any]) -> dict[str, Any]:
    """Return a description without its once key, for a task that the cluster tells apart by a date or a number."""
    return {name: value for name, value in new.items() if name != "once_key"}


class RunOptions(TypedDict, total=False):
    """How a task runs: see :meth:`tenure.Client.submit`."""

    retries: int | None
    timeout: float | timedelta | None
    keep: float | timedelta | None
    priority: int | None
    needs: Mapping[str, str] | None
    tenant: str | None
    limits: str | Iterable[str]
    one_per: str | None
    at_most_once: bool
    survive_outage: float | timedelta | None


class SubmitOptions(RunOptions, total=False):
    """The named arguments of :meth:`tenure.Client.submit`."""

    key: str | None
    start: When | None
    deadline: When | None
    after: Task | str | Iterable[Task | str]
    after_any: Task | str | Iterable[Task | str]


def running(options: RunOptions) -> dict[str, Any]:
    """Return the fields that say how a task runs."""
    timeout, needs, at_most_once = options.get("timeout"), options.get("needs"), options.get("at_most_once")
    limits, keep, outage = options.get("limits", ()), options.get("keep"), options.get("survive_outage")
    fields: dict[str, Any] = {
        "retries": 0 if at_most_once and options.get("retries") is None else options.get("retries"),
        "timeout_ms": None if timeout is None else millis(timeout),
        "keep_ms": None if keep is None else millis(keep),
        "priority": options.get("priority"),
        "needs": dict(needs) if needs else None,
        "tenant": options.get("tenant"),
        "limits": ([limits] if isinstance(limits, str) else list(limits)) or None,
        "one_per": options.get("one_per"),
        "survive_outage_ms": None if outage is None else millis(outage),
        "delivery": "at-most-once" if at_most_once else None,
    }
    return {name: value for name, value in fields.items() if value is not None}


def planned(
    start: When | None,
    deadline: When | None,
    after: Task | str | Iterable[Task | str],
    after_any: Task | str | Iterable[Task | str],
) -> dict[str, Any]:
    """Return the fields for the conditions under which a task starts and counts."""
    tasks, any_end = _ids(after), _ids(after_any)
    if tasks and any_end:
        raise ValueError("give only one of `after` and `after_any`")
    fields = {**moment("start", start), **moment("deadline", deadline)}
    if tasks or any_end:
        fields["after"] = tasks or any_end
    if any_end:
        fields["any_end"] = True
    return fields


def _ids(tasks: Task | str | Iterable[Task | str]) -> list[str]:
    listed = [tasks] if isinstance(tasks, (str, Task)) else tasks
    return [task.id if isinstance(task, Task) else task for task in listed]
