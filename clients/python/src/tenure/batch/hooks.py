"""Failure hooks: tasks that the cluster submits when a job or a run of a schedule has failed."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, TypedDict, Union

from ..submitted import describe, keyless
from ..tasks import Call, TaskFunction

#: A function or a kind of task, which gets a :class:`Failure`, or a call with arguments of its own.
Hook = Union[TaskFunction[Any, Any], str, Call[Any]]


class Failure(TypedDict):
    """The argument of a hook."""

    #: A sentence for people.
    text: str
    schedule: str | None
    job: str | None
    #: The id of the failed task. Of a job, it is the first one.
    task: str | None
    error: str
    #: True if the worker of that task was lost, so that it may have run.
    is_lost: bool
    #: The number of failed tasks, and of all tasks.
    failed: int
    total: int


def describe_hook(hook: Hook, nodes: tuple[str, ...]) -> dict[str, Any]:
    """Return the description of a hook. Raises :class:`TypeError` for a function that cannot take the failure."""
    if isinstance(hook, Call):
        return keyless(describe(hook, nodes))
    new = keyless(describe(Call(hook, [{}]), nodes))
    del new["payload_text"]  # The node gives the failure to a hook without an input.
    return new


def hook_of(view: Mapping[str, Any]) -> str | None:
    """Return the command or the kind of the hook of a job or a schedule."""
    hook = view.get("on_failure") or {}
    return hook.get("command") or hook.get("kind")
