"""The input of a Django task: an envelope from ``enqueue``, or bare arguments, as from a schedule.

Suppose that an application calls ``send_mail.enqueue(7)``. The task's input is then an *envelope*: a dict with the
arguments and with Django's data about the call, such as its id and queue. A schedule or the CLI knows nothing of
Django, and passes only the *bare* arguments, as for any other task. The worker accepts both.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from copy import deepcopy
from typing import Any, cast

from .._forms.arguments import Parameters
from .._forms.decoding import from_json
from .._forms.foreign import Arguments
from .._forms.released.inputs import Header
from .._forms.values import dumps
from ._interfaces import interface_of
from ._results import Envelope, envelope_in, parameters_of, without_arguments


class Inputs(Parameters):
    """Accepts any envelope, and the bare arguments that fit the function of a task."""

    def __init__(self, task: Any) -> None:
        super().__init__(task.func, takes_context=task.takes_context)
        self._task = task

    def write(self, args: Sequence[Any], kwargs: Mapping[str, Any]) -> str:
        if envelope := envelope_in(args):
            return dumps(envelope)
        allowed(self._task, [args, kwargs])
        return super().write(args, kwargs)

    def decode(self, payload: bytes, header: Header | None = None) -> Arguments:
        if envelope_in([data := json.loads(payload or b"null")]):
            return [from_json(data, payload)], {}
        return super().decode(payload, header)


def with_arguments(task: Any, envelope: Envelope, args: Sequence[Any], kwargs: Mapping[str, Any]) -> Envelope:
    """Return an envelope with other arguments. Raises :class:`TypeError` if Django or the function refuses them."""
    allowed(task, [args, kwargs])
    parameters = parameters_of(task)
    parts = parameters.parts_of(args, kwargs)
    positional = parameters.names[len(parts["args"]) : len(args)]
    return cast(Envelope, {**without_arguments(envelope), **parts, "positional": positional})


def received_arguments(task: Any, envelope: Envelope) -> Arguments:
    """Return a copy of the arguments in an envelope, as annotated. Raises :class:`ValueError` if they do not fit."""
    args, kwargs = deepcopy((envelope["args"], envelope["kwargs"]))
    parameters = parameters_of(task)
    parameters.check_names(envelope)
    return parameters.received(args, kwargs, envelope.get("claims"))


def allowed(task: Any, value: Any) -> Any:
    """Return a value. Raises :class:`TypeError` if Django does not allow it in a task, since it is no JSON."""
    interface_of(task).plain(value)
    return value
