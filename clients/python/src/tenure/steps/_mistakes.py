"""Decides which errors pause a workflow instead of failing it.

Suppose that a deployment has a misspelt name, so that a workflow raises ``NameError`` after it has charged a card. A
failure would run the undo tasks and refund the charge, only because of a bug. So the task pauses until the code is
fixed. ``Workflow.accept_failure`` decides that for the errors between steps, once the task has no retry left.

``pause_for`` selects the errors that pause a task without any retry: those in the task's option ``pause_on``, an
unreadable checkpoint, and a ``Mistake``, which Tenure raises for a wrong use of its API. A ``Mistake`` does so only if
a failure could undo steps, which ``pauses_at_mistakes`` in the attempt's state tells.

A pause is expressed as a ``Suspended`` error, whose message tells the operator how to continue. ``members_of`` yields
the errors in an exception group, or else the error itself.
"""

from __future__ import annotations

import logging
import re
import traceback
from contextvars import Context
from typing import TYPE_CHECKING

from .._attempt.state import state_of
from .._base.tokens import masked
from .._calls.results import way_out
from .._calls.retries import Retry, members_of, message_of
from ..errors import Fatal, Mistake, Stopped
from .errors import Suspended, _UnreadableCheckpoint

if TYPE_CHECKING:
    from ..attempts import Attempt


def pause_for(attempt: Attempt, error: BaseException) -> Suspended | None:
    """Return the pause that replaces an error of a step or of the function itself, or ``None``."""
    if not isinstance(error, Exception) or attempt.stopped.is_set():
        return None

    # An unreadable checkpoint pauses a task that may run again (it is not at-most-once), or that has steps to protect.
    unreadable = next((it for it in members_of(error) if isinstance(it, _UnreadableCheckpoint)), None)
    if unreadable and (state_of(attempt).assignment.may_repeat or state_of(attempt).pauses_at_mistakes):
        remedy = f"deploy code that reads it, or start over with `tenure task resume {attempt.task} --restart`"
        return Suspended("", f"{unreadable}; {remedy}")

    is_mistake = any(isinstance(it, Mistake) for it in members_of(error)) and state_of(attempt).pauses_at_mistakes
    return pause_with(attempt, error) if is_mistake or _is_in_pause_on(attempt, error) else None


def pause_with(attempt: Attempt, error: BaseException) -> Suspended:
    """Return a pause in place of this error, and log the traceback."""
    attempt.log(masked("".join(traceback.format_exception(type(error), error, error.__traceback__))).rstrip())

    # Tell the operator how to continue. `step` names a step whose code has run, but whose outcome could not be stored,
    # and is otherwise empty. With such a step, the task stays paused until an operator resumes it (`needs_resume`).
    step = error.unstored if isinstance(error, Mistake) else ""
    resume = f"tenure task resume {attempt.task}"
    if isinstance(error, Mistake) and error.is_out_of_steps:
        remedy = f"`{resume} --restart` starts over and repeats every step, and `{resume} --result VALUE` ends the task"
    elif step:
        remedy = f"its code has run: `{resume} --step {step} --value VALUE` continues, and `{resume}` runs it again"
    else:
        remedy = way_out(attempt.task)  # The general advice: correct the mistake and resume, or end the task.
    pause = Suspended(step, f"{message_of(error)}; {remedy}", needs_resume=bool(step))
    pause.__cause__ = error
    return pause


def name_task(attempt: Attempt, ending: BaseException) -> None:
    """Replace the placeholder ``TASK`` by the task's id in the commands that the message of a pause advises.

    The code that reads stored steps writes such messages without knowing the id.
    """
    if isinstance(ending, Suspended) and ending.pause:
        pause = re.sub(r"(`tenure task \w+) TASK ", rf"\1 {attempt.task} ", ending.pause)
        ending.args, ending.pause = (str(ending).replace(ending.pause, pause),), pause


def warn(attempt: Attempt, text: str) -> None:
    """Write a warning to the logs of the task and of the worker."""
    attempt.log(text)
    # Within the context of the attempt, the task's log would get it twice.
    Context().run(logging.getLogger("tenure").warning, "%s: %s", attempt.attempt, text)


def _is_in_pause_on(attempt: Attempt, error: Exception) -> bool:
    """Return true if the task's option ``pause_on`` names this error."""
    function = state_of(attempt).assignment.function
    pause_on = function.pause_on if function else ()
    errors = [error, *members_of(error)]
    # These errors say themselves how the attempt ends, so `pause_on` does not apply to them.
    decides_own_ending = any(isinstance(one, (Fatal, Retry, Stopped)) for one in errors)
    return not decides_own_ending and any(isinstance(one, pause_on) for one in errors)
