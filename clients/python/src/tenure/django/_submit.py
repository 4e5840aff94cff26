"""Submission of a task when the transaction of the caller commits.

Suppose that a view creates a row and submits a task that reads it. Submitted immediately, the task could run before the
row is visible, or although the transaction is rolled back. So the task is only *described* at first, that is, converted
into the body of its request (``new``), and is sent after the commit.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Generator, Mapping, Sequence
from functools import lru_cache, partial
from typing import TYPE_CHECKING, Any

from django.db import DEFAULT_DB_ALIAS

from .._base.clock import now
from .._base.text import printable
from .._calls.guesses import refuse_guessed_option
from .._calls.options import SubmitOptions, fields_of, given
from .._defaults import default_client, is_mocked, local_runner
from .._http import Transport
from .._submission.describe import describe
from .._submission.functions import function_of
from .._submission.once_keys import submit_once
from ..client import Client
from ..errors import TenureError
from ..submitted import Task
from ..tasks import Call
from ._commit import on_all_commits, on_commit
from ._settings import configured

if TYPE_CHECKING:
    from typing_extensions import Unpack


def client() -> Client:
    """Return the project's shared client, which is :func:`tenure.default_client`."""
    return default_client()


def task_of(result: Any, /) -> Task:
    """Return the task for a ``TaskResult`` or its id, for example to send the task a signal.

    The task exists only once the transaction has committed.
    """
    return client().task_by_key(once_key_of(getattr(result, "id", result)))


def once_key_of(result_id: str) -> str:
    """Return the idempotency key of the task for a ``TaskResult``."""
    return f"{configured().PREFIX}django#{result_id}"


def submit_on_commit(call: Call[Any], /, *, using: str = DEFAULT_DB_ALIAS, **options: Unpack[SubmitOptions]) -> None:
    """Submit ``function.with_args(…)`` when the transaction on the database ``using`` commits.

    Outside a transaction, the task is submitted immediately. The options are the same as for
    :meth:`tenure.Client.submit`. The arguments are validated and copied before the commit.
    """
    if not isinstance(call, Call):
        raise TypeError(f"{call!r} is not a call; use submit_on_commit(function.with_args(ARGUMENTS), OPTIONS)")
    refuse_guessed_option(options)
    for name in options.keys() - SubmitOptions.__annotations__.keys():
        raise TypeError(f"`{name}` is not an option; give the arguments of the function to `with_args`")
    new = describe(call, options=options)
    runner = local_runner()
    on_commit(partial(runner.run, call, new) if runner else sender(call, options, new), new, using)


class DeferredTask(Task[Any]):
    """The handle of a task that is submitted when the transactions on all these databases have committed."""

    def __init__(self, call: Call[Any], options: Mapping[str, Any], databases: Sequence[str]) -> None:
        #: The handle of the submitted task, to which this one forwards.
        self._submitted: Task[Any] | None = None
        # The tasks for which this one waits may themselves get their ids only at the commit.
        after = {name: tasks for name, tasks in given(options).items() if name in ("after", "after_any")}
        new, runner = describe(call, {**options, **dict.fromkeys(after)}), local_runner()
        target, is_mock = (None if runner else client()), is_mocked()

        def submit() -> None:
            known = {
                name: [_submitted(it) if type(it) is DeferredTask else it for it in tasks]
                for name, tasks in after.items()
            }
            if runner:
                self._submitted = runner.submit(call, {**options, **known}, new)
            elif target and is_mock:
                self._submitted = target.submit(call, **{**options, **known})
            elif target:
                new.update(fields_of(known))
                self._submitted = Task(target._ends, submit_once(target._http, new), function=function_of(call.kind))

        on_all_commits(submit, new, databases)

    def __repr__(self) -> str:
        return "Task(not submitted)" if self._submitted is None else repr(self._submitted)

    def __await__(self) -> Generator[Any, None, Any]:
        return _submitted(self).__await__()

    if not TYPE_CHECKING:

        def __getattribute__(self, name):
            is_own = name == "_submitted" or name.startswith("__")
            return object.__getattribute__(self, name) if is_own else getattr(_submitted(self), name)


def _submitted(deferred: DeferredTask) -> Task[Any]:
    if deferred._submitted is None:
        hint = "use it after the `atomic` block, or give it a `key` by which you find it later with `find_work`"
        raise TenureError("the task is submitted only when its transaction has committed", code="usage", hint=hint)
    return deferred._submitted


def sender(call: Call[Any], options: Mapping[str, Any], new: dict[str, Any]) -> Callable[[], object]:
    """Return a function that submits a described call through the present default client, which may be a mock."""
    return partial(client().submit, call, **options) if is_mocked() else partial(send, client()._http, new)


def send(http: Transport, new: dict[str, Any]) -> None:
    """Submit a described task, and log a warning if no worker can run it."""
    task = submit_once(http, new)
    checked = _checked(http, now() // CHECK_INTERVAL)
    requirements = (new["kind"], *new.get("needs", {}).items(), *new.get("resources", {}).items())
    if requirements not in checked:
        checked.add(requirements)
        _warn_without_worker(http, task)


@lru_cache(maxsize=1)
def _checked(_http: Transport, _interval: float) -> set[object]:
    """Return the kinds, labels and resources whose workers were checked in this interval.

    The cache holds one entry. So callers share one set, and get an empty one when an argument changes.
    """
    return set()


def _warn_without_worker(http: Transport, task: str) -> None:
    try:
        reasons = http.send("GET", f"/v1/tasks/{task}/explain").json()["reasons"]
    except TenureError:
        return  # The task is recorded, so the caller must not get an error.
    for reason in reasons:
        if hint := HINTS.get(reason["code"]):
            logging.getLogger("tenure").warning("%s waits: %s; %s", task, printable(reason["text"]), hint)


#: The remedies for the reasons why no worker takes a task.
HINTS = {
    "no-handler": "start `manage.py tenure_worker`, and import the task in the module `tasks` of an installed app",
    "no-label": (
        "start `manage.py tenure_worker` with its `--queue` or `--label`, "
        "and with enough `--cpus`, `--memory`, `--gpus` or `--resource`"
    ),
}

#: The interval in seconds in which a process checks the workers of a kind once.
CHECK_INTERVAL = 60
