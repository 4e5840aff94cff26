"""The exceptions of steps. The function of a task may catch only the stored failures."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from .._attempt.state import state_of
from ..errors import Fatal, TaskFailed

if TYPE_CHECKING:
    from ..attempts import Attempt


class StepFailed(Fatal):
    """The code of a step has failed for good. Uncaught, it fails the task.

    It is also an instance of the class that the code has raised, and ``__cause__`` is a copy of that error. Each
    attempt gets the same, so attributes without a JSON form are missing in all of them.
    """

    def __init__(self, message: str, *, step: str) -> None:
        super().__init__(message)
        #: The name of the step.
        self.step = step


class ChildFailed(TaskFailed, StepFailed):
    """The child of a step has ended without a result."""

    def __init__(self, failure: TaskFailed, *, step: str) -> None:
        self.args, self.__cause__ = failure.args, failure.__cause__
        vars(self).update(vars(failure), step=step)


class Suspended(BaseException):
    """Ends an attempt whose task waits, pauses or restarts. Catching it changes nothing, but ``finally`` blocks run."""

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
        #: The obstacle, if the task pauses.
        self.pause = pause
        #: The further steps of which each wakes the task.
        self.also = also
        #: True if the paused task does not try again by itself.
        self.needs_resume = needs_resume
        #: The new ``payload`` and ``headers``, if the task restarts.
        self.restart = restart


class StepAborted(BaseException):
    """Ends an attempt whose step has no stored outcome. The attempt fails with the cause, even if this is caught.

    Otherwise the next attempt, in which the step may succeed, could take another branch.
    """


def pause_for_input(attempt: Attempt, error: Exception, *, is_from_code: bool = False) -> None:
    """Pause a task with steps, or a child, whose input this code cannot take. A failure would undo steps.

    If code has written the input, a worker with that code may follow. So any task that may repeat pauses then.
    """
    state = state_of(attempt)
    if state.assignment.is_in_workflow or (is_from_code and state.assignment.may_repeat):
        remedy = f"deploy code that takes it, or run `tenure task resume {attempt.task}` with `--input` or `--result`"
        pause = Suspended("", f"{error}; {remedy}")
        state.ending.note(pause)
        raise pause from error
