"""Tasks as clients submit them and wait for them."""

from __future__ import annotations

import asyncio
from collections.abc import Generator, Iterator
from concurrent.futures import Future
from operator import itemgetter
from typing import TYPE_CHECKING, Any, Generic

from ._calls.describe import call_of as call_of
from ._calls.options import RunOptions as RunOptions
from ._calls.options import SubmitOptions as SubmitOptions
from ._calls.released import describe as describe
from ._calls.released import planned as planned
from ._calls.released import running as running
from ._ends import Ends
from ._forms.fields import result_of, state_of
from ._http import escape
from ._http.polling import Steps, end_of, poll, ready
from .attempts import Wait
from .batch.outputs import pieces

if TYPE_CHECKING:
    from datetime import datetime, timedelta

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
