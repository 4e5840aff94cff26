"""Exceptions related to steps. A task function may catch only the stored failures."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from .._attempt.state import state_of
from ..errors import Fatal, TaskFailed

if TYPE_CHECKING:
    from ..attempts import Attempt


class StepFailed(Fatal):
    """A step's code has failed permanently. If you do not catch this exception, the task fails.

    It is also an instance of the exception class that the code raised, and ``__cause__`` is a copy of the original
    exception. Every attempt must see the same exception, so attributes that cannot be serialized as JSON are missing
    even in the first attempt. If the code raised a group of exceptions, as a ``TaskGroup`` does, the class is the
    nearest one that all its members share, and ``__cause__`` is the group.
    """

    def __init__(self, message: str, *, step: str) -> None:
        super().__init__(message)
        #: The name of the step.
        self.step = step


class ChildFailed(TaskFailed, StepFailed):
    """A step's child task ended without a result."""

    def __init__(self, failure: TaskFailed, *, step: str) -> None:
        self.args, self.__cause__ = failure.args, failure.__cause__
        vars(self).update(vars(failure), step=step)


class Suspended(BaseException):
    """Ends an attempt because its task waits, pauses or restarts.

    Catching it does not prevent the attempt from ending. ``finally`` blocks run as usual.
    """

    def __init__(
        self,
        step: str,
        pause: str | None = None,
        *,
        also: Sequence[str] = (),
        needs_resume: bool = False,
        restart: dict[str, Any] | None = None,
    ) -> None:
        event = "restarts" if restart else f"waits for `{step}`" if pause is None else f"pauses: {pause}"
        super().__init__(f"the task {event}")
        #: The name of the step. It is empty if no step is the reason.
        self.step = step
        #: The reason for the pause, if the task pauses.
        self.pause = pause
        #: Other steps, any of which also wakes the task.
        self.also = also
        #: True if the paused task does not try again automatically.
        self.needs_resume = needs_resume
        #: The new ``payload`` and ``headers``, if the task restarts.
        self.restart = restart


class StepAborted(BaseException):
    """Ends an attempt in which a step failed without a stored outcome.

    The attempt fails with the original error, even if you catch this exception. Otherwise, the next attempt, in which
    the step may succeed, could take a different branch.
    """


class _UnreadableCheckpoint(ValueError):
    """The code cannot decode the checkpoint. The function may catch this and start over; otherwise the task pauses."""


def pause_for_input(attempt: Attempt, error: Exception, *, is_from_code: bool = False) -> None:
    """Pause a task with steps, or a child, whose input this code cannot accept. A failure would undo steps.

    If a call of the Python function has written the input, a worker with matching code may come later. Any task that is
    not at-most-once pauses in that case.
    """
    state = state_of(attempt)
    if state.assignment.is_in_workflow or (is_from_code and state.assignment.may_repeat):
        remedy = f"deploy code that takes it, or run `tenure task resume {attempt.task}` with `--input` or `--result`"
        pause = Suspended("", f"{error}; {remedy}")
        state.ending.note(pause)
        raise pause from error


__all__ = ["ChildFailed", "StepAborted", "StepFailed", "Suspended"]
