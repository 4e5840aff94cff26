"""Schedules: tasks that the cluster submits repeatedly, like cron jobs."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta, timezone, tzinfo
from typing import Any, Literal

from ._attempt.context import refuse_outside_step
from ._calls.options import TaskOptions
from ._calls.project import Project
from ._ends import Ends
from ._forms.fields import date_of, millis, span_of
from ._http import escape
from .batch.hooks import hook_of
from .errors import NotFound
from .submitted import Task

#: The policy for a run that is due before the previous run has finished.
Overlap = Literal["skip", "queue", "parallel"]

#: The policy for scheduled times that were missed.
Missed = Literal["once", "skip", "all"]


class ScheduleOptions(TaskOptions, total=False):
    """The keyword arguments of :meth:`tenure.Client.schedule`: the scheduled times and the task's options."""

    cron: str | None
    tz: str | tzinfo | None
    every: float | timedelta | None
    overlap: Overlap
    missed: Missed


@dataclass(frozen=True)
class Schedule:
    """A snapshot of a schedule."""

    name: str
    #: The type of the scheduled task.
    kind: str
    #: The cron expression, in the time zone ``tz``. ``None`` if the schedule has a fixed interval.
    cron: str | None
    tz: str | None
    #: The interval between runs. ``None`` if the schedule has a cron expression.
    every: timedelta | None
    overlap: Overlap
    missed: Missed
    is_paused: bool
    #: The next scheduled time. ``None`` while the schedule is paused.
    next: datetime | None
    #: The most recent scheduled time.
    last: datetime | None
    #: The id of the last task, such as ``t42``.
    last_task: str | None
    #: The number of runs that were skipped because the previous run had not finished.
    skipped: int
    #: The command or the task type of its failure hook.
    on_failure: str | None = None
    #: The id of the task that the hook has submitted last.
    last_hook: str | None = None
    #: The finish times of the last successful run and the last failed run.
    last_success: datetime | None = None
    last_failure: datetime | None = None
    #: The number of failed runs since the last success.
    failures_in_a_row: int = 0
    #: The application whose :class:`tenure.ScheduleSet` has deployed the schedule.
    app: str | None = None


class Schedules:
    """The schedules of a cluster. To add a schedule, use :meth:`tenure.Client.schedule`."""

    def __init__(self, ends: Ends) -> None:
        # `Ends` waits for tasks to finish. The handle that `run` returns needs it.
        self._ends = ends
        self._http = ends.http

    def list(self) -> Iterator[Schedule]:
        """Yield all schedules, sorted by name."""
        yield from map(_schedule, self._http.rows("/v1/schedules", "schedules"))

    def get(self, name: str) -> Schedule | None:
        """Return a schedule, or ``None`` if it does not exist."""
        try:
            return _schedule(self._http.send("GET", _path(name)).json())
        except NotFound:
            return None

    def next(self, name: str, count: int = 5) -> tuple[datetime, ...]:
        """Return the next scheduled times, at most 100. A paused schedule has none."""
        dates = self._http.send("GET", f"{_path(name)}?next={count}").json()["next"]
        return tuple(map(datetime.fromisoformat, dates))

    def run(self, name: str) -> Task:
        """Submit the schedule's task immediately."""
        refuse_outside_step(name, "run the schedule inside a step")
        # This is not retried: without a response, the task may be running, and a second one could run beside it.
        return Task(self._ends, self._http.send("POST", f"{_path(name)}/run").json()["id"])

    def pause(self, name: str) -> Schedule:
        """Pause a schedule until it is resumed."""
        return _schedule(self._http.send("POST", f"{_path(name)}/pause", repeatable=True).json())

    def resume(self, name: str) -> Schedule:
        """Resume a paused schedule from its next scheduled time."""
        return _schedule(self._http.send("POST", f"{_path(name)}/resume", repeatable=True).json())

    def remove(self, name: str) -> bool:
        """Remove a schedule. A task that is already running continues. Returns false if there was no such schedule."""
        return self._http.delete(_path(name))

    def _set(self, name: str, new: dict[str, Any]) -> Schedule:
        # A second request sets the same schedule again.
        return _schedule(self._http.send("PUT", _path(name), new, repeatable=True).json())


def describe_schedule(task: Mapping[str, Any], options: Mapping[str, Any]) -> dict[str, Any]:
    """Return the request body for a new schedule. ``task`` is the body that would submit its task once."""
    cron, tz, every = options.get("cron"), options.get("tz"), options.get("every")
    new = {"task": task, "overlap": options.get("overlap") or "skip", "missed": options.get("missed") or "once"}
    if (cron is None) == (every is None):
        raise ValueError("a schedule needs either `cron` or `every`")
    if every is not None:
        if tz is not None:
            raise ValueError("`tz` is the time zone of `cron`, and has no meaning for `every`")
        return {"every_ms": millis(every), **new}
    return {"cron": cron, "zone": _zone(tz), **new}


def with_project_zone(options: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return the options with the Django project's time zone, if they have a cron expression without a zone."""
    if options.get("cron") and options.get("tz") is None:
        return {**options, "tz": Project.current.zone()}
    return options


def _zone(tz: str | tzinfo | None) -> str:
    if tz is None or tz is timezone.utc:
        return "UTC"
    name = tz if isinstance(tz, str) else getattr(tz, "key", None)
    if not isinstance(name, str):
        raise ValueError(f"{tz!r} has no name; use for example zoneinfo.ZoneInfo('Europe/Berlin')")
    return name


def _path(name: str) -> str:
    return f"/v1/schedules/{escape(name)}"


def _schedule(view: Mapping[str, Any]) -> Schedule:
    dates = view.get("next")
    return Schedule(
        name=view["name"],
        kind=view["kind"],
        cron=view.get("cron"),
        tz=view.get("zone"),
        every=span_of(view.get("every_ms")),
        overlap=view["overlap"],
        missed=view["missed"],
        is_paused=view["is_paused"],
        next=datetime.fromisoformat(dates[0]) if dates else None,
        last=date_of(view.get("last")),
        last_task=view.get("last_task"),
        skipped=view["skipped"],
        on_failure=hook_of(view),
        last_hook=view.get("last_hook"),
        last_success=date_of(view.get("last_success")),
        last_failure=date_of(view.get("last_failure")),
        failures_in_a_row=view.get("failures_in_a_row", 0),
        app=view.get("app"),
    )


__all__ = ["Missed", "Overlap", "Schedule", "Schedules"]
