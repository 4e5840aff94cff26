"""The result and the effects of an attempt, in the form in which they are sent and read.

Suppose that a task function is annotated with ``-> Invoice``. When it has returned, the worker calls ``output_of`` to
encode the value as JSON, and ``effects_of`` to collect the effects. The work is done, so the result is stored even if
it is no ``Invoice``. A client later calls ``read_result``, which refuses such a result.

A framework such as Django may wrap each result in an *envelope*. The task function then has a ``_shown_result``, a
function that unwraps it.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from .._attempt.state import state_of
from .._forms.annotations import check_subclasses
from .._forms.codecs import PLAIN
from .._forms.fields import result_of
from .._forms.values import dumps
from ..errors import Fatal, Invalid, Mistake

if TYPE_CHECKING:
    from ..attempts import Attempt
    from ..tasks import TaskFunction


def output_of(attempt: Attempt, result: Any) -> bytes:
    """Return the output for a result. Raises :class:`Fatal` if the cluster cannot store it."""
    try:
        # An empty output stands for no result, as in Rust.
        output = b"" if result is None else dumps(result).encode()
        if type(result) not in PLAIN and (function := state_of(attempt).assignment.function):
            check_subclasses(_unwrapped(function, result), *function._parameters.returned)
    except Exception as error:
        raise _unsendable(attempt, f"the result cannot be sent: {error}") from error
    if len(output) > OUTPUT_MAX:
        raise _unsendable(attempt, f"the result has {len(output)} bytes, more than the {OUTPUT_MAX} allowed")
    return output


def read_result(function: TaskFunction[Any, Any] | None, view: Mapping[str, Any]) -> Any:
    """Return the result in the final status of a task, as its function annotates it and without any envelope.

    ``view`` is the task's JSON document from the HTTP API. The result of a task of another kind stays as it is. Raises
    :class:`Invalid` if the annotation refuses the result.
    """
    if function is None or view.get("kind", function.kind) != function.kind:
        return result_of(view)
    # `result_of` decodes the JSON, and raises `TaskFailed` if the task has no result.
    value = result_of(view)
    try:
        return typed_result(function, value)
    except ValueError as error:
        hint = f"correct the annotation, or read the plain value with client.task({view['id']!r}).result()"
        raise Invalid(f"{view['id']}: {error}", code="invalid", hint=hint) from error


def typed_result(function: TaskFunction[Any, Any], value: Any) -> Any:
    """Return a decoded output as its function annotates it. Raises :class:`ValueError` if it is invalid."""
    return function._parameters.result.fitted(_unwrapped(function, value))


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


def _unwrapped(function: TaskFunction[Any, Any], output: Any) -> Any:
    """Return the value in an output that may have an envelope."""
    return function._shown_result(output) if function._shown_result else output


def _unsendable(attempt: Attempt, why: str) -> Fatal:
    """Return the error for a result or effects that cannot be sent.

    A task with stored steps gets a ``Mistake``, a subclass of ``Fatal`` that pauses the task so that an operator can
    correct it. Any other task fails.
    """
    return Mistake(why) if state_of(attempt).steps.are_stored else Fatal(why)


#: Maximum size of a result in bytes. A larger one must be stored elsewhere.
OUTPUT_MAX = 1024 * 1024
