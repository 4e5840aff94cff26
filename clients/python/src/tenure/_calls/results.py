"""The result and the effects of an attempt, in the form in which they are sent."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

from .._attempt.state import state_of
from .._forms.values import dumps
from ..errors import Fatal, Mistake

if TYPE_CHECKING:
    from ..attempts import Attempt


def output_of(attempt: Attempt, result: Any) -> bytes:
    """Return the output for a result. Raises :class:`Fatal` if the cluster cannot store it."""
    try:
        # An empty output stands for no result, as in Rust.
        output = b"" if result is None else dumps(result).encode()
    except Exception as error:
        raise _refusal(attempt, f"the result cannot be sent: {error}") from error
    if len(output) > OUTPUT_MAX:
        raise _refusal(attempt, f"the result has {len(output)} bytes, more than the {OUTPUT_MAX} allowed")
    return output


def effects_of(attempt: Attempt) -> list[Any]:
    """Return the effects as plain data, and refuse further ones. Raises :class:`Fatal` if they have no such form."""
    effects = state_of(attempt).effects.seal()
    try:
        return json.loads(json.dumps(effects)) if effects else []
    except Exception as error:
        raise _refusal(attempt, f"the effects cannot be sent: {error}") from error


def way_out(task: str) -> str:
    """Return the end of the text of a pause at a mistake."""
    return f"correct that and run `tenure task resume {task}`, or add `--result VALUE` to end the task"


def _refusal(attempt: Attempt, why: str) -> Fatal:
    """Return an error that pauses a task with steps, and fails any other one."""
    return Mistake(why) if state_of(attempt).steps.are_stored else Fatal(why)


#: Maximum size of a result in bytes. A larger one must be stored elsewhere.
OUTPUT_MAX = 1024 * 1024
