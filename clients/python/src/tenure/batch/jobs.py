"""Jobs: named sets of numbered tasks, which keep running after the program that added them has exited.

A program calls ``job.add(resize, photos, close=True)``, and then iterates over ``job.results()``. If it is interrupted
and runs again, the same ``add`` resumes the job instead of adding the tasks again. The job stores a *signature*, a hash
of the task options, so that it cannot be resumed with other options.

The first ``add`` of a handle creates or resumes the job (``_open``), and every ``add`` uploads its tasks in parts
(``_upload``). The job is *open*, and accepts tasks, until it is closed or stops early. Requests carry the
job's id as soon as it is known, so that a handle never acts on a later job with the same name.

``wait`` and ``results`` poll the cluster in the generators ``_end`` and ``_results``. Between two requests, these yield
a placeholder instead of a value, and ``ready`` filters the placeholders out. Their type ``Steps`` is unrelated to the
steps of workflows.

The code that waits for a job may itself run in a task, and could then occupy the very slot that the job needs. So it
waits inside a ``Wait``, which lends the slot to other tasks. ``wait.name`` tells the cluster which task of the job is
awaited, so that the cluster can detect a deadlock. That task is known only from a response, so in this case
(``wait.is_reported``) the option ``soon`` makes the first poll return quickly.
"""

from __future__ import annotations

import threading
from collections import ChainMap
from collections.abc import Callable, Iterable, Iterator, Mapping
from itertools import chain
from typing import TYPE_CHECKING, Any, TypeVar, overload

from .._calls.changes import Changes, changed_fields
from .._calls.options import given
from .._forms.fields import check_options, record, state_of
from .._forms.resources import Resources
from .._http import Transport, escape, with_query
from .._http.pages import pages
from .._http.polling import OUTAGE_TIMEOUT, Steps, end_of, poll, ready
from .._submission.foreign import ForeignTask
from .._submission.functions import function_of
from ..attempts import Wait
from ..errors import Conflict, NotFound, TenureError, Unavailable
from ..tasks import Call, TaskFunction
from . import _uploads as uploads
from ._outputs import Absences, whole_result
from ._uploads import AddOptions, JobSettings, NewTask
from .views import JobStatus, JobTask, status_of

if TYPE_CHECKING:
    from typing_extensions import Unpack

A = TypeVar("A")


class Job:
    """A handle for a job. :meth:`add` creates the job; until then, the other methods raise :class:`NotFound`.

    Each handle numbers its tasks from 1, so running the same program again resumes the job: the cluster skips the tasks
    that it already has, and rejects tasks that differ. If another client replaces the job, the handle raises
    :class:`Conflict`.
    """

    def __init__(self, http: Transport, name: str) -> None:
        if not name:
            raise ValueError("a job needs a name")
        self.name = name
        self._http = http
        self._path = f"/v1/jobs/{escape(name)}"
        #: Held while tasks get their numbers.
        self._adding = threading.RLock()
        #: The functions of the tasks that this handle has added, by kind. Their results get the annotated types.
        self._functions: dict[str, TaskFunction[Any, Any]] = {}
        self._reset()

    def _reset(self) -> None:
        #: The id of the job, from the first response.
        self._id: int | None = None
        #: The hash of the task options with which this handle has opened the job. ``None`` before the first ``add``.
        self._signature: str | None = None
        #: The total number of tasks that this handle has announced to the cluster, if it has.
        self._total: int | None = None
        #: The request fields with which this handle has named the jobs to wait for.
        self._dependencies: dict[str, Any] = {}
        #: The number of tasks that this handle has added.
        self._added = 0
        #: True if the job still accepted tasks at the last response.
        self._is_open = False

    def __repr__(self) -> str:
        return f"Job({self.name!r})"

    @overload
    def add(self, calls: Iterable[Call[Any]], /, **options: Unpack[AddOptions]) -> range: ...

    @overload
    def add(
        self, kind: str | Callable[[A], object], inputs: Iterable[A], /, **options: Unpack[AddOptions]
    ) -> range: ...

    def add(self, kind: Any, inputs: Iterable[Any] | None = None, /, **options: Unpack[AddOptions]) -> range:
        """Add a task for each input or :class:`tenure.Call`, and return the task numbers. Tasks start immediately.

        ``close=True`` also closes the job. ``total`` is the exact number of tasks across all calls. If the first call
        has either argument, the cluster rejects a job that is too large before any task starts.

        ``after`` in the first call names existing jobs that must succeed before a task starts. If one of them fails or
        is cancelled, this job fails too. With ``after_any``, they only have to finish.

        You can also pass the settings of :meth:`configure`. For a new job, they apply from the start. For an existing
        job, they apply once it has accepted the tasks. The remaining options are the same as for
        :meth:`tenure.Client.submit`, and must be identical in all calls for the job.

        Raises :class:`Conflict` if the job has different tasks or options, or with the code ``ended`` if an earlier
        handle has closed it and it has finished. You can repeat the call after any other error.
        """
        check_options(options, AddOptions)

        # Divide the options among the job and its tasks. `settings` has the two parts "set" and "clear".
        settings, dependencies = uploads.describe_settings(options), uploads.describe_dependencies(options)
        # The hook and the dependencies belong to the job. `given` keeps only the task options that are not `None`.
        task_options = given({**options, "on_failure": None, "after": None, "after_any": None})
        signature, closes = uploads.signature_of(task_options), options.get("close", False)

        # Convert each input into the JSON of its task. This happens lazily, during the upload.
        calls = map(self._note_function, uploads.calls_of(kind, inputs))
        tasks: Iterator[NewTask] = (uploads.describe_member(call, task_options) for call in calls)
        # The hook of the job replaces a hook from the decorator of a task's function.
        if "on_failure" in settings["set"]:
            tasks = ({name: value for name, value in task.items() if name != "on_failure"} for task in tasks)

        with self._adding:
            # The first call opens the job. A later call must agree with it.
            if self._signature is None:
                # The cluster reserves quota from the size of the first tasks. They are taken out of the iterator, and
                # put back in front of it below.
                sample, total = uploads.sample_of(tasks, options)
                self._open(signature, {"settings": settings["set"], **dependencies}, sample, total)
                tasks, self._dependencies = chain(sample, tasks), dependencies
            elif signature != self._signature:
                raise ValueError(f"all tasks of the job `{self.name}` need the options of its first `add`")
            elif options.get("total") not in (None, self._total):
                raise ValueError(f"only the first `add` can set the `total` of the job `{self.name}`")
            elif dependencies not in ({}, self._dependencies):
                raise ValueError(f"only the first `add` can name the jobs for which the job `{self.name}` waits")

            numbers = self._upload(self._added + 1, tasks)
            # The settings are sent before "close", because the job may end as soon as it is closed, and must have its
            # hook by then.
            if any(settings.values()):
                self._post("settings", settings)
            if closes:
                self._post("close", {"total": numbers.stop - 1})
            self._added += len(numbers)
            return numbers

    def close(self) -> JobStatus:
        """Declare that this handle has added all tasks, so that the job can finish.

        Raises :class:`Conflict` if the job has more tasks than this handle has added.
        """
        with self._adding:
            return self._post("close", {"total": self._added})

    def configure(self, **settings: Unpack[JobSettings]) -> JobStatus:
        """Change the job's settings immediately. ``None`` restores a default, and omitted settings are unchanged.

        ``max_running`` limits the number of tasks that run concurrently. Once ``max_failures`` tasks have failed or
        were lost, the waiting tasks are cancelled. ``keep`` is the retention period of the finished job, three days by
        default. ``on_failure`` is submitted if the job finishes with failures.
        """
        check_options(settings, JobSettings)
        try:
            return self._post("settings", uploads.describe_settings(settings))
        except NotFound as error:
            raise NotFound(error.message, code=error.code, hint="give the settings of a new job to `add`") from None

    def pause(self) -> JobStatus:
        """Start no more tasks until :meth:`resume` is called. Running tasks continue."""
        return self._post("settings", {"set": {"is_paused": True}})

    def resume(self) -> JobStatus:
        """Let the tasks of a paused job start again."""
        return self._post("settings", {"set": {"is_paused": False}})

    def set_priority(self, priority: int) -> JobStatus:
        """Set the priority of all unfinished tasks, including tasks that are added or retried later."""
        return self._post("settings", {"set": {"priority": priority}})

    def clear_after(self) -> JobStatus:
        """Stop waiting for other jobs. If one of them has made this job fail, call :meth:`retry` next."""
        return self._post("settings", {"clear": ["after"]})

    def status(self) -> JobStatus:
        """Return the progress and the settings."""
        return self._note_status(self._http.send("GET", self._job_url()).json())

    def wait(self, timeout: float | None = None) -> JobStatus:
        """Wait until the job has finished, with or without failures.

        Raises :class:`TimeoutError` after ``timeout`` seconds.
        """
        with Wait() as wait:
            return next(ready(self._end(wait, timeout)))

    def results(
        self,
        timeout: float | None = None,
        *,
        return_exceptions: bool = False,
        of: Callable[..., Any] | ForeignTask | None = None,
    ) -> Iterator[Any]:
        """Yield the results in task order, each as soon as it is available. The results stay in the cluster.

        A task without a result raises :class:`TaskFailed`. A command whose stdout cannot be read raises another
        :class:`TenureError`. With ``return_exceptions``, errors are yielded instead of raised. ``timeout`` applies to
        all results together.

        A result has the annotated type of its function if this handle has added that function, or if it is ``of``.
        """
        with Wait() as wait:
            yield from ready(self._results(wait, timeout, return_exceptions, of))

    def tasks(self, *, failed: bool = False) -> Iterator[JobTask]:
        """Yield all tasks in order, or with ``failed=True`` only the failed and lost tasks. Does not wait for them."""
        for view in self._members(1, brief=True, failed=failed):
            yield record(JobTask, view, state=state_of(view))

    def retry(
        self,
        numbers: Iterable[int] | None = None,
        *,
        lost: bool = False,
        resources: Resources | None = None,
        **changes: Unpack[Changes],
    ) -> int:
        """Rerun the failed and cancelled tasks, and return how many will run.

        ``numbers`` instead selects up to 1000 finished tasks, which may include successful tasks. ``lost`` includes
        lost at-most-once tasks, which may already have run. The other options are the same as for
        :meth:`tenure.Task.replay`.
        """
        body: dict[str, Any] = {"lost": lost, **({} if numbers is None else {"numbers": list(numbers)})}
        body |= changed_fields(changes, resources)
        # A large job is retried in several requests. Each response says after which task the next one continues.
        retried, after = 0, 0
        while True:
            # The request is not repeated after an error, because it would also rerun tasks that have failed meanwhile.
            response = self._http.send("POST", f"{self._path}/retry", {**body, "id": self._id, "after": after}).json()
            self._note_status(response["job"])
            retried, after = retried + int(response["retried"]), response.get("next", 0)
            if not after:
                return retried

    def cancel(self, reason: str = "") -> JobStatus:
        """Cancel all unfinished tasks. Existing results are kept, and :meth:`retry` resumes the job.

        ``reason`` is shown with the job and its cancelled tasks.
        """
        return self._post("cancel", {"reason": reason} if reason else {})

    def remove(self) -> bool:
        """Cancel the job and remove it with its results. Returns false if it did not exist.

        The next :meth:`add` creates a new job.
        """
        existed = self._http.delete(self._job_url())
        with self._adding:
            self._reset()
        return existed

    def _note_function(self, call: Call[Any]) -> Call[Any]:
        """Remember the function of a call, so that its results can be decoded. Return the call unchanged."""
        if function := function_of(call.kind):
            self._functions[function.kind] = function
        return call

    def _open(self, signature: str, fields: Mapping[str, Any], sample: list[NewTask], total: int | None) -> None:
        """Create or resume the job. ``sample`` has its first tasks, and ``total`` the number of all tasks, if known."""
        new = {"signature": signature, "description": sample[0]["kind"] if sample else "", **fields}
        status = self._write("PUT", self._path, new if total is None else {**new, **uploads.announced(sample, total)})
        if status.has_ended and status.is_closed:
            # Its stored results would be mistaken for new ones.
            hint = "call results() to read them, or remove() to start over"
            raise Conflict(f"the job `{self.name}` has already finished", code="ended", hint=hint)
        self._signature, self._total = signature, total

    def _upload(self, first: int, tasks: Iterable[NewTask]) -> range:
        """Add tasks in several requests, numbered from ``first``, and return their numbers."""
        next_number = first
        for part in uploads.parts_of(tasks):
            try:
                self._post("tasks", {"first": next_number, "tasks": part})
            except Conflict:
                # An earlier version of this package may have added the same tasks in another encoding.
                if (stored := self._as_stored(next_number, part)) == part:
                    raise
                first_of_piece = next_number
                for piece in uploads.parts_of(stored):
                    self._post("tasks", {"first": first_of_piece, "tasks": piece})
                    first_of_piece += len(piece)
            next_number += len(part)
        return range(first, next_number)

    def _as_stored(self, first: int, tasks: list[NewTask]) -> list[NewTask]:
        """Return the tasks from the number ``first`` on, with the inputs that the job has stored for the same calls."""
        stored = [
            uploads.as_stored(task, member, self._functions.get(task["kind"]))
            for task, member in zip(tasks, self._members(first, inputs=True))
        ]
        return stored + tasks[len(stored) :]

    def _members(self, first: int, **flags: bool) -> Iterator[Any]:
        """Yield the JSON of the job's tasks from the number ``first`` on."""
        for page in pages(lambda after: self._http.send("GET", self._page_url(first, after=after, **flags)).json()):
            self._note_status(page["job"])
            yield from page["tasks"]

    def _end(self, wait: Wait, timeout: float | None) -> Steps[JobStatus]:
        """Poll until the job has ended, and yield its status. ``wait`` is told which task the caller is waiting for."""

        def has_ended(job: Mapping[str, Any]) -> bool:
            wait.name(_awaited_task(job))
            return bool(job["has_ended"])

        deadline = end_of(timeout)
        self._prepare_wait()
        status = self._note_status(
            (yield from poll(self._http, self._job_url(), has_ended, deadline, soon=wait.is_reported))
        )
        if not status.has_ended:
            state = "paused" if status.is_paused else status.state
            raise TimeoutError(f"job `{self.name}` is still {state}: {status.done} of {status.total} are done")
        yield status

    def _results(self, wait: Wait, timeout: float | None, return_exceptions: bool, of: object) -> Steps[Any]:
        """Yield the results in task order, page by page. A page has the finished tasks from the number ``first`` on."""

        def can_continue(page: Mapping[str, Any]) -> bool:
            wait.name("" if _has_news(page) else _awaited_task(page["job"]))
            return _has_news(page)

        first, deadline = 1, end_of(timeout)
        # A large result is a file on a node. `absences` tracks the waits for such nodes while they are unreachable.
        absences = Absences(deadline)
        explicit = {} if (function := function_of(of)) is None else {function.kind: function}
        functions = ChainMap(explicit, self._functions)
        self._prepare_wait()
        while first:  # The last page has no `next`.
            page = yield from poll(
                self._http, self._page_url(first, ended=True), can_continue, deadline, soon=wait.is_reported
            )
            if not _has_news(page):
                raise TimeoutError(f"task {first} of the job `{self.name}` has not ended")
            for view in page["tasks"]:
                try:
                    yield whole_result(self._http, view, absences, functions.get(view["kind"]))
                except TenureError as error:
                    if not return_exceptions or isinstance(error, Unavailable):
                        raise
                    yield error
            first = page.get("next")
        if not page["job"]["is_closed"]:
            hint = "call retry(), and run the program that adds them again"
            raise TenureError(f"the job `{self.name}` has ended before it had all its tasks", code="ended", hint=hint)

    def _prepare_wait(self) -> None:
        """Fetch the id of the job, and refuse to wait for a job that this handle has opened but not closed."""
        if self._id is None:
            self.status()
        if self._signature and self._is_open:
            raise RuntimeError(f"the job `{self.name}` cannot end while it is open; call close() first")

    def _job_url(self) -> str:
        return with_query(self._path, {"id": self._id})

    def _page_url(self, first: int, **flags: object) -> str:
        return with_query(f"{self._path}/tasks", {"id": self._id, "from": first, "limit": PAGE, **flags})

    def _post(self, verb: str, body: Mapping[str, Any]) -> JobStatus:
        return self._write("POST", f"{self._path}/{verb}", {"id": self._id, **body})

    def _write(self, method: str, path: str, body: dict[str, Any]) -> JobStatus:
        return self._note_status(self._http.send(method, path, body, repeatable=True, timeout=OUTAGE_TIMEOUT).json())

    def _note_status(self, view: Mapping[str, Any]) -> JobStatus:
        self._id, self._is_open = view["id"], view["state"] == "open"
        return status_of(view)


def _awaited_task(job: Mapping[str, Any]) -> str:
    """Return the task that a waiting attempt reports, so that the cluster can detect a deadlock."""
    return job.get("first_unfinished") or ""


def _has_news(page: Mapping[str, Any]) -> bool:
    """Return true if a page has finished tasks, or if no more will follow."""
    return bool(page["tasks"]) or not page.get("next")


#: The maximum number of tasks in one response.
PAGE = 1000
