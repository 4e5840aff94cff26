"""The backend for ``django.tasks`` and its backport.

When a view calls ``send_mail.enqueue(user_id)``, Django calls ``TenureBackend.enqueue``. It returns a result object
immediately, and submits the task when the database transaction commits. ``get_result`` later reads the task's state.

The result needs an id before the cluster knows the task. The id is therefore random, and forms part of the task's
idempotency key, by which ``get_result`` finds the task.

The task's input is an *envelope*: the arguments together with Django's data about the call. Its output repeats the
envelope without the arguments, because the cluster drops the input of a task that is done.

Two packages offer Django's task API, ``django.tasks`` and the backport, and an ``Interface`` has the classes of one of
them. In *immediate* mode, tasks run in the calling thread without a cluster.
"""

from __future__ import annotations

import re
import uuid
from collections import deque
from collections.abc import Mapping, Sequence
from contextlib import suppress
from copy import copy
from functools import cached_property
from typing import Any

from django.core.exceptions import ImproperlyConfigured
from django.db import DEFAULT_DB_ALIAS

from .._attempt.context import refuse_outside_step
from .._base.transactions import open_transactions
from .._forms.fields import decoded, result_of
from .._submission.describe import describe
from ..errors import Fatal, NotFound, TenureError
from ..tasks import Call
from ._commit import on_all_commits
from ._defaults import RUNNER
from ._inputs import with_arguments
from ._interfaces import INTERFACES, Interface, interface_of
from ._results import Envelope, envelope_in, envelope_of, new_result, split_output, stored_result, update
from ._settings import configured
from ._submit import client, once_key_of, sender
from ._tasks import DECLARED, announce, declare, discover, function_of, options_of, refuse_replaced

if not INTERFACES:
    raise ImproperlyConfigured("this version of Django has no `django.tasks`; install the package django-tasks")
_Base: Any = INTERFACES[0].Backend


class TenureBackend(_Base):
    """Submits Django's tasks to the cluster, and reads their results."""

    supports_defer = True
    supports_async_task = True
    supports_get_result = True
    supports_priority = True

    def __init__(self, alias: str, params: Mapping[str, Any]) -> None:
        if params.get("OPTIONS"):
            raise ImproperlyConfigured(f"TASKS[{alias!r}] takes no OPTIONS; move them to TENURE['OPTIONS']['*']")
        super().__init__(alias, params)
        self.enqueue_on_commit = params.get("ENQUEUE_ON_COMMIT", True)

    @cached_property
    def _interface(self) -> Interface:
        """The interface that has made this instance. Both read the same ``TASKS``."""
        return next((one for one in INTERFACES if one.backends[self.alias] is self), INTERFACES[0])

    @property
    def task_class(self) -> Any:
        """The class of the tasks that Django's decorator creates."""
        return self._interface.Task

    def validate_task(self, task: Any) -> None:
        """Validate and register a task. Django calls this for each task that it creates."""
        interface_of(task).Backend.validate_task(self, task)
        declare(task)

    def enqueue(self, task: Any, args: Sequence[Any], kwargs: Mapping[str, Any]) -> Any:
        """Submit a task when the open transactions have committed, or immediately if there are none."""
        self.validate_task(task)
        # Raise an error if workers would run another function that has the same import path.
        refuse_replaced(task)

        # Build the envelope and the result.
        envelope = with_arguments(task, envelope_of(task, uuid.uuid4().hex), args, kwargs)
        result = new_result(task, envelope)

        # Prepare the submission now, so that its errors are raised here, and not after the commit.
        function = function_of(task.module_path)
        # The key is random, so it does not keep a workflow from repeating the submission.
        refuse_outside_step(function.kind)
        call = function.with_args(envelope)
        options = {**options_of(task), "key": once_key_of(result.id)}
        # `new` is the JSON of the submission. Users see the original arguments (`shown`), and not the envelope.
        new = describe(call, options=options, shown=Call(call.kind, tuple(args), kwargs))
        send = None if configured().is_immediate else sender(call, options, new)

        def submit() -> None:
            if send is None:
                _run_immediately(call, new, result)
            else:
                send()
                announce("task_enqueued", result)  # This sends Django's signal.

        # In django-tasks before 0.10, a task can override this setting.
        override = getattr(task, "enqueue_on_commit", None)
        waits_for_commit = self.enqueue_on_commit if override is None else override
        if waits_for_commit:
            on_all_commits(submit, new, {DEFAULT_DB_ALIAS, *open_transactions()})
        else:
            submit()
        return result

    def get_result(self, result_id: str) -> Any:
        """Return the current state of a task. It is available from the commit until the task's record expires.

        ``errors`` and ``started_at`` cover roughly the last 15 attempts. After a timeout, a crash or a cancellation,
        the error's class is :class:`tenure.TaskFailed`. Replays and scheduled runs have no Django result. ``args`` and
        ``kwargs`` are empty once the task has succeeded, because the cluster then drops its input.

        The task's queue must still be in ``QUEUES``.
        """
        if configured().is_immediate:
            for result in _IMMEDIATE_RESULTS.copy():
                if result.id == result_id:
                    return _as_in_cluster(result)
        elif re.fullmatch("[0-9a-f]{32}", str(result_id)):
            with suppress(NotFound):
                return self._read(result_id)
        raise self._interface.NoResult(result_id)

    def _read(self, result_id: str) -> Any:
        """Read a task from the cluster, and convert it into Django's result."""
        view = client().find_task(once_key_of(result_id))
        if view is None:
            raise self._interface.NoResult(result_id)

        # Find the Django task. `DECLARED` has these tasks by import path, and `discover` imports the apps to fill it.
        path = view["kind"].removeprefix(configured().PREFIX)
        if path not in DECLARED:
            discover()
        if path not in DECLARED:
            raise self._interface.NoResult(f"{result_id} belongs to {path!r}, which this project does not declare")

        # Get the envelope from the input, or from the output if the task is done.
        payload = None if view["state"] == "done" else _input(view["id"])
        # Read the full status, which has the names of the workers. It comes after the input: if the task has finished
        # meanwhile and dropped its input, the status then has the output, which repeats the envelope.
        view = client().task(view["id"]).status()
        envelope = split_output(result_of(view))[0] if payload is None else _envelope(path, payload)
        # `tenure task resume` can replace the input or the output with a bare one.
        return stored_result(DECLARED[path], envelope or envelope_of(DECLARED[path], result_id), view)

    def save_metadata(self, result_id: str, metadata: Mapping[str, Any]) -> None:
        """Raise an error: metadata, a feature of django-tasks 0.11 only, is not supported."""
        raise NotImplementedError("Tenure stores no metadata; use tenure.current().progress or checkpoint")


def _input(task: str) -> bytes | None:
    """Return the input of a task, or ``None`` if the task is done."""
    try:
        return decoded(client()._http.send("GET", f"/v1/tasks/{task}/input").json(), "input")
    except TenureError as error:
        if error.code != "ended":
            raise
        return None


def _envelope(path: str, payload: bytes) -> Envelope | None:
    """Return the envelope in a task's input, or ``None`` if the input has none or cannot be decoded."""
    try:
        return envelope_in(function_of(path)._arguments(payload)[0])
    except Fatal:
        return None


def _as_in_cluster(result: Any) -> Any:
    """Return an immediate result as a cluster would: without its arguments if the task has succeeded."""
    if result.status == interface_of(result.task).SUCCESSFUL:
        update(result := copy(result), args=[], kwargs={})
    return result


def _run_immediately(call: Call[Any], new: Mapping[str, Any], result: Any) -> None:
    """Run a task in this thread. Its error goes into the result, as with a worker."""

    # The signal `task_started` carries the result object that the run updates. Keep it for `get_result`.
    def keep(task_result: Any, **_: object) -> None:
        if task_result.id == result.id:
            _IMMEDIATE_RESULTS.appendleft(task_result)

    announce("task_enqueued", result)
    started = interface_of(result.task).signals.task_started
    started.connect(keep)
    try:
        with suppress(Exception, SystemExit):
            RUNNER.run(call, new)
    finally:
        started.disconnect(keep)
    result.refresh()


#: The latest results of tasks that ran without a cluster.
_IMMEDIATE_RESULTS: deque[Any] = deque(maxlen=10_000)

__all__ = ["TenureBackend"]
