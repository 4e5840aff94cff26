"""Decides which errors pause a workflow instead of failing it.

Suppose that a deployment has a misspelt name, so that a workflow raises ``NameError`` after it has charged a card. A
failure would run the undo tasks and refund the charge, only because of a bug. So the task pauses until the code is
fixed.

Three kinds of errors pause a task: a ``Mistake``, which Tenure raises for a wrong use of its API; a *slip*, which is a
programming error such as that ``NameError``; and the errors that the task lists in its option ``pause_on``. The first
two do so only if a failure could undo steps, which ``pauses_at_mistakes`` in the attempt's state tells.

A pause is expressed as a ``Suspended`` error, whose message tells the operator how to continue. ``members_of`` yields
the errors in an exception group, or else the error itself. A checkpoint that the code cannot read also pauses its task.
"""

from __future__ import annotations

import inspect
import logging
import re
import sys
import traceback
from contextvars import Context
from typing import TYPE_CHECKING

from .._attempt.state import state_of
from .._base.tokens import masked
from .._calls.results import way_out
from .._calls.retries import Retry, members_of, message_of
from ..errors import Fatal, Mistake, Stopped
from .errors import Suspended, _UnreadableCheckpoint
from .methods import _WithOptions
from .races import First, Started

if TYPE_CHECKING:
    from ..attempts import Attempt


def pause_for(attempt: Attempt, error: BaseException) -> Suspended | None:
    """Return the pause that replaces an error of a step or of the function itself, and log the traceback.

    Returns ``None`` if the error does not pause the task.
    """
    if not isinstance(error, Exception) or attempt.stopped.is_set():
        return None

    # An unreadable checkpoint pauses a task that may run again (it is not at-most-once), or that has steps to protect.
    unreadable = next((it for it in members_of(error) if isinstance(it, _UnreadableCheckpoint)), None)
    if unreadable and (state_of(attempt).assignment.may_repeat or state_of(attempt).pauses_at_mistakes):
        remedy = f"deploy code that reads it, or start over with `tenure task resume {attempt.task} --restart`"
        return Suspended("", f"{unreadable}; {remedy}")

    # `is_slip` is also true for a `Mistake`.
    is_pausing_flaw = is_slip(attempt, error) and state_of(attempt).pauses_at_mistakes
    if not (is_pausing_flaw or _is_in_pause_on(attempt, error)):
        return None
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


def is_slip(attempt: Attempt, error: BaseException) -> bool:
    """Return true if an error, or a member of its group, is a flaw in the program that no data can cause."""
    return any(_is_programming_error(attempt, it) for it in members_of(error))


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


def _is_programming_error(attempt: Attempt, error: BaseException) -> bool:
    # The stored failure of a step is a `Fatal` that also has the class of its cause, such as `NameError`.
    # It must not count as a slip.
    if isinstance(error, Fatal):
        return isinstance(error, Mistake)
    # These classes are the API of a workflow. A wrong attribute or argument there is a flaw in the program, whereas the
    # same error on another object may come from data.
    classes = type(attempt), _WithOptions, Started, First
    return isinstance(error, SLIPS) or _is_unknown_attribute(error, classes) or _is_wrong_call(error, classes)


def _is_unknown_attribute(error: BaseException, classes: tuple[type, ...]) -> bool:
    """Return true if a module or an object of a workflow lacks a name. Python 3.9 tells that only in the message."""
    if type(error) is not AttributeError:
        return False
    if re.match(r"(partially initialized )?module .* has no attribute", str(error)):
        return True
    if hasattr(error, "obj"):
        return type(error.obj) in classes
    return any(str(error).startswith(f"'{cls.__name__}' object has no") for cls in classes)


def _is_wrong_call(error: BaseException, classes: tuple[type, ...]) -> bool:
    """Return true if a method of a workflow does not take its arguments. Such a call has no frame in the traceback."""
    if type(error) is not TypeError:
        return False
    # The message of such an error begins with the name of the method. From Python 3.10 on, it includes the class.
    name_attribute = "__qualname__" if sys.version_info >= (3, 10) else "__name__"
    methods = (getattr(cls, name) for cls in classes for name in dir(cls) if not name.startswith("_"))
    return any(str(error).startswith(f"{getattr(it, name_attribute)}() ") for it in methods if inspect.isfunction(it))


def _is_in_pause_on(attempt: Attempt, error: Exception) -> bool:
    """Return true if the task's option ``pause_on`` names this error."""
    function = state_of(attempt).assignment.function
    pause_on = function.pause_on if function else ()
    errors = [error, *members_of(error)]
    # These errors say themselves how the attempt ends, so `pause_on` does not apply to them.
    decides_own_ending = any(isinstance(one, (Fatal, Retry, Stopped)) for one in errors)
    return not decides_own_ending and any(isinstance(one, pause_on) for one in errors)


#: Slips: the programming errors that no program raises on purpose.
SLIPS = (NameError, ImportError, SyntaxError)
