"""The errors that pause a task. Its failure would undo good work because of a flaw in the program."""

from __future__ import annotations

import logging
import re
import traceback
from contextvars import Context

from .._calls.results import way_out
from .._calls.retries import Retry, members_of, message_of
from .._tokens import masked
from ..attempts import Attempt, Fatal, Mistake, Stopped
from .errors import Suspended


def pause_for(attempt: Attempt, error: BaseException, *, is_of_step: bool) -> Suspended | None:
    """Return the pause that replaces an error of a step or of the function itself, and log the traceback."""
    if not isinstance(error, Exception) or attempt.stopped.is_set():
        return None
    if is_of_step:
        is_mistake = isinstance(error, Mistake) and attempt._pauses_at_mistakes
    else:
        is_mistake = attempt._has_steps and any(map(_is_slip, members_of(error)))
    if not is_mistake and not _is_chosen(attempt, error):
        return None
    attempt.log(masked("".join(traceback.format_exception(type(error), error, error.__traceback__))).rstrip())
    step, resume = error.unstored if isinstance(error, Mistake) else "", f"tenure task resume {attempt.task}"
    if step:
        remedy = f"its code has run: `{resume} --step {step} --value VALUE` goes on, and `{resume}` runs it again"
    else:
        remedy = way_out(attempt.task)
    pause = Suspended(step, f"{message_of(error)}; {remedy}", needs_resume=bool(step))
    pause.__cause__ = error
    return pause


def name_task(attempt: Attempt, ending: BaseException) -> None:
    """Put the id of the task into the commands that a pause advises. The readers of records do not know it."""
    if isinstance(ending, Suspended) and ending.pause:
        pause = re.sub(r"(`tenure task \w+) TASK ", rf"\1 {attempt.task} ", ending.pause)
        ending.args, ending.pause = (str(ending).replace(ending.pause, pause),), pause


def warn(attempt: Attempt, text: str) -> None:
    """Write a warning to the logs of the task and of the worker."""
    attempt.log(text)
    # Within the context of the attempt, the task's log would get it twice.
    Context().run(logging.getLogger("tenure").warning, "%s: %s", attempt.attempt, text)


def _is_slip(error: BaseException) -> bool:
    # A stored failure also has the class of its cause.
    return isinstance(error, Mistake) or (isinstance(error, SLIPS) and not isinstance(error, Fatal))


def _is_chosen(attempt: Attempt, error: Exception) -> bool:
    chosen, errors = attempt._function.pause_on if attempt._function else (), [error, *members_of(error)]
    has_meaning = any(isinstance(one, (Fatal, Retry, Stopped)) for one in errors)
    return not has_meaning and any(isinstance(one, chosen) for one in errors)


#: The errors that no program raises on purpose.
SLIPS = (NameError, ImportError, SyntaxError)
