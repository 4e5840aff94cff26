"""Snapshots of a task's steps."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any

from .._forms.fields import date_of, decoded, record, span_of, value_of


@dataclass(frozen=True)
class StepChildren:
    """The children of a step."""

    #: The name for :meth:`tenure.Client.job`, which has their results.
    job: str
    total: int
    #: The number of submitted children, which is the sum of the next four counts.
    submitted: int
    waiting: int
    running: int
    done: int
    #: The number of children that ended without a result.
    failed: int


@dataclass(frozen=True)
class Step:
    """A step of a task: see :meth:`tenure.Task.steps`."""

    name: str
    #: ``run``, ``sleep``, ``signal`` or ``children``.
    kind: str
    #: Its position among the steps of the task, counted from 1.
    number: int
    #: ``pending``, ``done``, ``failed``, or ``elapsed`` for a sleep that has ended and a signal that has timed out.
    state: str
    #: False if a client has sent its signal or skipped it, but no attempt has reached it yet.
    is_reached: bool
    #: The last attempt that has changed it, or zero.
    attempt: int
    began: datetime | None
    ended: datetime | None
    #: The latest time at which its wait ends.
    until: datetime | None
    took: timedelta | None
    #: The stored form of :attr:`value`.
    output: bytes
    #: The error with which its code failed permanently.
    error: str | None
    has_undo: bool
    #: The id of its undo task, once that is submitted.
    undone_by: str | None
    #: True if that undo task has ended without a result, until a replay of it is done.
    has_failed_undo: bool
    children: StepChildren | None
    #: For a race, the competing signals and steps, and the winner.
    of: tuple[str, ...] = ()
    winner: str | None = None
    #: The wait that has taken this signal.
    taken_by: str | None = None
    #: The number of failed tries that the step has retried, and the last try's error.
    tries: int = 0
    last_error: str | None = None
    #: True during the backoff before its next try.
    is_resting: bool = False

    @property
    def value(self) -> Any:
        """The step's return value or signal value, or ``None``.

        Raises :class:`ValueError` if the value contains a type that this process does not know.
        """
        return value_of(self.output)


def step_of(view: Mapping[str, Any]) -> Step:
    """Return the step in a response."""
    children = view.get("children")
    return record(
        Step,
        view,
        began=date_of(view.get("began_at")),
        ended=date_of(view.get("ended_at")),
        until=date_of(view.get("until")),
        took=span_of(view.get("took_ms")),
        output=decoded(view, "output"),
        has_failed_undo=view.get("has_failed_undo", False),
        of=tuple(view.get("of", ())),
        tries=view.get("tries", 0),
        is_resting=view.get("is_resting", False),
        children=children and record(StepChildren, children, waiting=children["pending"]),
    )


__all__ = ["Step", "StepChildren"]
