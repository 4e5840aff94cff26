"""The history: short records of finished tasks, which nodes retain on disk after the tasks have expired."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta, timezone
from typing import Any, TypedDict

from .._forms.fields import check_options, date_of, millis, record, span_of
from .._http import Transport, with_query


class HistoryFilter(TypedDict, total=False):
    """The keyword arguments of :meth:`tenure.Client.history`."""

    task: str | None
    key: str | None
    job: str | None
    schedule: str | None
    kind: str | None
    state: str | Iterable[str] | None
    since: datetime | timedelta | None
    until: datetime | timedelta | None
    command: str | None
    parent: str | None
    roots: bool


@dataclass(frozen=True)
class PastTask:
    """A task in the history."""

    id: str
    kind: str
    #: ``done``, ``failed``, ``cancelled`` or ``lost``.
    state: str
    attempts: int
    job: str | None
    #: Its number in the job.
    number: int | None
    schedule: str | None
    submitted: datetime | None
    started: datetime | None
    ended: datetime | None
    #: The duration of the last attempt.
    duration: timedelta | None
    worker: str | None
    exit_code: int | None
    #: The command, or the beginning of the input.
    input: str | None
    #: The beginning of the reason why it has no result.
    message: str | None
    #: The end of stderr or of the traceback.
    error: str | None
    #: The ``key`` with which its work was submitted.
    key: str | None = None
    #: The id of its parent: the task that has submitted it in a step.
    parent: str | None = None
    has_children: bool = False
    #: The number of its input line, if ``tenure map`` has created its job.
    line: int | None = None


@dataclass(frozen=True)
class HistoryGap:
    """A period for which finished tasks may be missing from the history."""

    #: A word such as ``removed`` or ``restart``.
    cause: str
    #: A human-readable description of the cause.
    text: str
    #: ``None`` if the gap covers all earlier times.
    since: datetime | None
    #: ``None`` if the gap has not ended.
    until: datetime | None


@dataclass(frozen=True)
class History:
    """The result of a search in the history."""

    #: The tasks, most recently finished first.
    tasks: tuple[PastTask, ...]
    gaps: tuple[HistoryGap, ...]
    #: True if the search has stopped at its limit, so that earlier tasks may match, too.
    has_more: bool


def search(http: Transport, wanted: HistoryFilter, limit: int) -> History:
    """Read pages of the history until ``limit`` tasks are found, or no page is left."""
    check_options(wanted, HistoryFilter)
    if limit < 1:
        raise ValueError(f"`limit` must be at least 1, not {limit}")
    state = wanted.get("state")
    query = {
        **wanted,
        "state": state if state is None or isinstance(state, str) else ",".join(state),
        "since": _time_parameter(wanted.get("since")),
        "until": _time_parameter(wanted.get("until")),
    }
    tasks: list[PastTask] = []
    gaps: list[HistoryGap] = []
    while True:
        query["limit"] = min(limit - len(tasks), PAGE)
        page = http.send("GET", with_query("/v1/tasks:history", query)).json()
        tasks += map(_task, page["tasks"])
        gaps += map(_gap, page["gaps"])
        query["after"] = page.get("next")
        if not query["after"] or len(tasks) >= limit:
            # Two pages may report the same gap.
            return History(tuple(tasks), tuple(dict.fromkeys(gaps)), has_more=bool(query["after"]))


def newest_with_key(http: Transport, key: str) -> str | None:
    """Return the id of the newest task with a key. The node searches a part of its history for each request."""
    query = {"key": key}
    # `next` is the position at which the search continues. It is empty in the response that ends the search.
    while (found := http.send("GET", with_query("/v1/tasks:find", query)).json())["next"]:
        query["after"] = found["next"]
    id: str | None = found["id"]
    return id


def _time_parameter(when: datetime | timedelta | None) -> str | None:
    if isinstance(when, datetime):
        return when.astimezone(timezone.utc).isoformat()
    return None if when is None else f"{millis(when)}ms"


def _task(row: Mapping[str, Any]) -> PastTask:
    dates = {name: date_of(row.get(f"{name}_at")) for name in ("submitted", "started", "ended")}
    # `record` fills the dataclass from the row, and the keyword arguments override fields of the row.
    return record(PastTask, {"has_children": False, **row}, **dates, duration=span_of(row.get("duration_ms")))


def _gap(row: Mapping[str, Any]) -> HistoryGap:
    return record(HistoryGap, row, since=date_of(row.get("from")), until=date_of(row.get("until")))


#: The maximum number of tasks in one response.
PAGE = 1000


__all__ = ["History", "HistoryGap", "PastTask"]
