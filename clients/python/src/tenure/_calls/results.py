"""The result and the effects of an attempt, in the form in which they are sent and read.

Suppose that a task function is annotated with ``-> Invoice``. When it has returned, the worker calls ``output_of`` to
check the value against that annotation and encode it as JSON, and ``effects_of`` to collect the effects. A client later
calls ``read_result`` to turn the stored JSON back into an ``Invoice``. Both sides log *remarks*, which are warnings
about values that do not match their annotations.

A framework such as Django may wrap each result in an *envelope*. The task function then has a ``_shown_result``, a
function that unwraps it.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from .._attempt.state import state_of
from .._forms.fields import result_of
from .._forms.remarks import Remarks, log
from .._forms.values import dumps
from ..errors import Fatal, Invalid, Mistake

if TYPE_CHECKING:
    from ..attempts import Attempt
    from ..tasks import TaskFunction


def output_of(attempt: Attempt, result: Any) -> bytes:
    """Return the output for a result. Raises :class:`Fatal` if the cluster cannot store it."""
    try:
        # An empty output stands for no result, as in Rust.
        output = b"" if result is None else dump_result(state_of(attempt).assignment.function, result).encode()
    except Exception as error:
        raise _unsendable(attempt, f"the result cannot be sent: {error}") from error
    if len(output) > OUTPUT_MAX:
        raise _unsendable(attempt, f"the result has {len(output)} bytes, more than the {OUTPUT_MAX} allowed")
    return output


def dump_result(function: TaskFunction[Any, Any] | None, result: Any) -> str:
    """Return the JSON text of a result, and log what its annotation does not describe.

    The work is done, so the result is stored even if it is invalid. A caller that has the annotation refuses it.
    """
    if function is None or function._shown_result:  # A framework has checked the value inside its envelope.
        return dumps(result)
    remarks: Remarks = []
    try:
        # `_parameters.result` is the return annotation. Its method `sent` returns the value to encode and a flag that
        # is not needed here. Its method `received` does the conversion for a client.
        result = function._parameters.result.sent(result, remarks)[0]
    except ValueError as error:
        remarks.append(str(error))
    text = dumps(result)
    log(remarks)
    return text


def read_result(function: TaskFunction[Any, Any] | None, view: Mapping[str, Any]) -> Any:
    """Return the result in the final status of a task, as its function annotates it and without any envelope.

    ``view`` is the task's JSON document from the HTTP API. The result of a task of another kind stays as it is. Raises
    :class:`Invalid` if the annotation refuses the result.
    """
    if function is None or view.get("kind", function.kind) != function.kind:
        return result_of(view)
    # `result_of` decodes the JSON, and raises `TaskFailed` if the task has no result.
    value = result_of(view, function._parameters.result.shape)
    remarks: Remarks = []
    try:
        value = typed_result(function, value, remarks)
    except ValueError as error:
        hint = f"correct the annotation, or read the plain value with client.task({view['id']!r}).result()"
        raise Invalid(f"{view['id']}: {error}", code="invalid", hint=hint) from error
    log(remarks)
    return value


def typed_result(function: TaskFunction[Any, Any], value: Any, remarks: Remarks | None = None) -> Any:
    """Return a decoded output as its function annotates it. Raises :class:`ValueError` if it is invalid."""
    value = function._shown_result(value) if function._shown_result else value
    return function._parameters.result.received(value, [] if remarks is None else remarks)


def effects_of(attempt: Attempt) -> list[Any]:
    """Return the effects as plain data, and refuse further ones. Raises :class:`Fatal` if they have no such form."""
    effects = state_of(attempt).effects.seal()
    try:
        return json.loads(json.dumps(effects)) if effects else []
    except Exception as error:
        raise _unsendable(attempt, f"the effects cannot be sent: {error}") from error


def way_out(task: str) -> str:
    """Return the advice that ends the message of a task that has paused because of a mistake."""
    return f"correct that and run `tenure task resume {task}`, or add `--result VALUE` to end the task"


def _unsendable(attempt: Attempt, why: str) -> Fatal:
    """Return the error for a result or effects that cannot be sent.

    A task with stored steps gets a ``Mistake``, a subclass of ``Fatal`` that pauses the task so that an operator can
    correct it. Any other task fails.
    """
    return Mistake(why) if state_of(attempt).steps.are_stored else Fatal(why)


#: Maximum size of a result in bytes. A larger one must be stored elsewhere.
OUTPUT_MAX = 1024 * 1024
