"""Snapshots of jobs and their tasks."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any

from .._forms.fields import date_of, record, span_of
from .hooks import hook_of


@dataclass(frozen=True)
class JobStatus:
    """The progress and the settings of a job."""

    name: str
    #: The command or the task type of its first task.
    description: str
    #: ``open``, ``running`` or ``stopping``; at the end ``done``, ``failed`` or ``cancelled``.
    state: str
    is_closed: bool
    has_ended: bool
    #: The reason why the job was cancelled or has stopped.
    message: str | None
    #: The number of tasks, which is the sum of the next six counts.
    total: int
    waiting: int
    running: int
    done: int
    failed: int
    cancelled: int
    lost: int
    #: The number of tasks that finish per second, if known.
    per_second: float | None
    time_left: timedelta | None
    created: datetime | None
    ended: datetime | None
    #: The time at which the finished job is removed with its results.
    expires: datetime | None
    max_running: int | None
    max_failures: int | None
    keep: timedelta
    #: The command or the task type of its failure hook.
    on_failure: str | None
    #: The id of the task that the hook has submitted last.
    last_hook: str | None
    #: The id of the parent task, if the job holds the child tasks of a step.
    owner: str | None = None
    #: True if no task starts until the job is resumed.
    is_paused: bool = False
    #: The priority that overrides each task's own priority, if one was set.
    priority: int | None = None
    #: The names of the jobs for which it still waits.
    waits_for: tuple[str, ...] = ()
    #: The name of the job in ``after`` that has stopped it, because that job ended without success.
    failed_dependency: str | None = None


@dataclass(frozen=True)
class JobTask:
    """A task of a job."""

    #: Its number in the job, counted from 1.
    number: int
    #: The id for :meth:`tenure.Client.task`. A retry changes it.
    id: str
    kind: str
    #: ``waiting``, ``running``, ``done``, ``failed``, ``cancelled`` or ``lost``.
    state: str
    attempts: int
    #: A summary of its command or input. ``None`` if the token may not read inputs.
    summary: str | None
    #: The reason why it has no result.
    message: str | None
    #: The number of its input line, if ``tenure map`` has created the job.
    line: int | None = None


def status_of(view: Mapping[str, Any]) -> JobStatus:
    """Return the status in a response."""
    dates = {name: date_of(view.get(f"{name}_at")) for name in ("created", "ended", "expires")}
    durations = {"time_left": span_of(view.get("left_ms")), "keep": span_of(view["keep_ms"])}
    holds = {"is_paused": bool(view.get("is_paused")), "waits_for": tuple(view.get("waits_for", ()))}
    return record(JobStatus, view, **dates, **durations, **holds, on_failure=hook_of(view))


__all__ = ["JobStatus", "JobTask"]
