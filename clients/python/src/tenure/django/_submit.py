"""Submission of a task when the transaction of the caller commits.

Suppose that a view creates a row and submits a task that reads it. Submitted immediately, the task could run before the
row is visible, or although the transaction is rolled back. So the task is only *described* at first, that is, converted
into the body of its request (``new``), and is sent after the commit.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping
from functools import lru_cache, partial
from typing import TYPE_CHECKING, Any

from django.db import DEFAULT_DB_ALIAS

from .._base.clock import now
from .._base.text import printable
from .._calls.options import SubmitOptions
from .._defaults import default_client, is_mocked, local_runner
from .._http import Transport
from .._submission.describe import describe
from .._submission.once_keys import submit_once
from ..client import Client
from ..errors import TenureError
from ..submitted import Task
from ..tasks import Call
from ._commit import on_commit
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
    for name in options.keys() - SubmitOptions.__annotations__.keys():
        raise TypeError(f"`{name}` is not an option; give the arguments of the function to `with_args`")
    new = describe(call, options=options)
    runner = local_runner()
    on_commit(partial(runner.run, call, new) if runner else sender(call, options, new), new, using)


def sender(call: Call[Any], options: Mapping[str, Any], new: dict[str, Any]) -> Callable[[], object]:
    """Return a function that submits a described call through the present default client, which may be a mock."""
    return partial(client().submit, call, **options) if is_mocked() else partial(send, client()._http, new)


def send(http: Transport, new: dict[str, Any]) -> None:
    """Submit a described task, and log a warning if no worker can run it."""
    task, _ = submit_once(http, new)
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
