"""The status of a task."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime
from typing import Any, Literal, cast

from .._forms.fields import date_of, state_of

TaskState = Literal["waiting", "running", "done", "failed", "cancelled", "lost"]


@dataclass(frozen=True)
class Progress:
    """The progress that an attempt has reported with :meth:`tenure.Attempt.progress`."""

    #: The fraction of the work that is done, from 0 to 1, if it is known.
    fraction: float | None
    text: str


class TaskStatus(dict[str, Any]):
    """A snapshot of a task, with typed attributes.

    It is also a dictionary with all fields of the HTTP API, such as ``history``. There, ``state`` is ``pending`` for a
    waiting task, and ``assigned`` for a running one.
    """

    @property
    def id(self) -> str:
        """The id of the task, such as ``t42``."""
        return str(self["id"])

    @property
    def kind(self) -> str:
        """The task type."""
        return str(self["kind"])

    @property
    def state(self) -> TaskState:
        """The state of the task. A task that waits for a retry, a signal or a step is ``waiting``."""
        return cast("TaskState", state_of(self))

    @property
    def is_final(self) -> bool:
        """True if the task has finished, so that its state will never change again."""
        return bool(self["is_final"])

    @property
    def attempts(self) -> int:
        """The number of attempts so far."""
        return int(self["attempts"])

    @property
    def progress(self) -> Progress | None:
        """The last report of the running or suspended attempt. A finished task has none."""
        report = self.get("progress")
        return Progress(report.get("fraction"), report.get("text", "")) if report else None

    @property
    def message(self) -> str | None:
        """The reason why the task failed, was cancelled, was lost or is held."""
        return self.get("message")

    @property
    def waits_for(self) -> str | None:
        """The name of the step for which a workflow is waiting."""
        return str(self["waits_for"]["name"]) if self.get("waits_for") else None

    @property
    def pause(self) -> str | None:
        """The reason why a workflow is paused."""
        return str(self["pause"]["why"]) if self.get("pause") else None

    @property
    def submitted(self) -> datetime | None:
        """The time at which the task was submitted, if the cluster knows it."""
        return date_of(self.get("submitted_at"))

    @property
    def ended(self) -> datetime | None:
        """The time at which the task finished."""
        return date_of(self.get("ended_at"))
