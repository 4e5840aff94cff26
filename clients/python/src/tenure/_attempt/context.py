"""The context variable that tells code which attempt it runs in."""

from __future__ import annotations

from contextvars import ContextVar
from typing import TYPE_CHECKING

from ..errors import Mistake
from .state import state_of
from .steps import ENGINE, STEP

if TYPE_CHECKING:
    from ..attempts import Attempt

CURRENT: ContextVar[Attempt | None] = ContextVar("tenure_attempt")


def running() -> Attempt | None:
    """Return the attempt of the calling code, if a worker runs it."""
    attempt = CURRENT.get(None)
    return attempt if attempt is not None and attempt.fence and not state_of(attempt).has_ended else None


def refuse_outside_step(name: str, remedy: str = "submit it with `spawn`, or inside a step") -> None:
    """Pause the calling task if it has steps, and is about to submit a task outside of them.

    The function runs from the top after each wait, so it would submit the task again each time. ``name`` is
    the type or the schedule of that task.
    """
    attempt = CURRENT.get(None)
    if attempt is None:
        return
    steps = state_of(attempt).steps
    # A thread without `STEP` belongs to a running step, if there is one (see `Steps.present`).
    is_between_steps = steps.thread is not None and not STEP.get(steps.running) and ENGINE.get(None) is not steps
    if steps.are_stored and is_between_steps and (workflow := steps.open(attempt, state_of(attempt).host)):
        why = f"`{name}` is submitted outside of a step, which each attempt would repeat"
        workflow.operations.end(Mistake(f"{why}; {remedy}"))
