"""Failure hooks: tasks that the cluster submits when a task, a job or a run of a schedule has failed.

The user passes a hook as ``on_failure=`` when submitting. This module has the type of that option, and ``Failure``, the
argument with which the hook is called.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, TypedDict, Union

from .._submission.foreign import ForeignTask
from .._submission.on_failure import Hook as Hook
from ..tasks import TaskFunction

#: The type of ``on_failure=``: a hook, or only its function.
OnFailure = Union[Hook, TaskFunction[Any, Any], ForeignTask]


class _FailedTask(TypedDict, total=False):
    """The keys about the failed task. A hook that was submitted before release 0.9.0 lacks them.

    ``kind`` and the keys after it are ``None`` if the cluster has no record of the failed task.
    """

    #: True if the run has not failed, but still had no worker at the next scheduled time.
    has_no_worker: bool
    kind: str | None
    key: str | None
    #: The input as text, which is JSON for a function. Other bytes are in ``input_base64``.
    input: str | None
    input_base64: str | None
    #: The last 32 KiB of the output: the traceback of a function, or the stdout of a command.
    output: str | None
    stderr: str | None
    exit_code: int | None


class Failure(_FailedTask):
    """The description of a failure, which a failure hook receives as its argument."""

    #: A human-readable description of the failure.
    text: str
    schedule: str | None
    job: str | None
    #: The id of the failed task. For a job, this is its first failed task.
    task: str | None
    error: str
    #: True if the worker of that task was lost, so that it may have run.
    is_lost: bool
    #: The number of failed tasks, and of all tasks.
    failed: int
    total: int


def hook_of(view: Mapping[str, Any]) -> str | None:
    """Return the command or the kind of the hook of a job or a schedule."""
    hook = view.get("on_failure") or {}
    return hook.get("command") or hook.get("kind")


__all__ = ["Failure", "Hook"]
