"""The input of a Django task: an envelope from ``enqueue``, or bare arguments, as from a schedule."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import cache, partial
from typing import Any

from .._forms.arguments import Parameters
from .._forms.names import Names
from ._results import envelope_in


class Inputs(Parameters):
    """Accepts any envelope, and the bare arguments that fit the function of a task."""

    def __init__(self, task: Any) -> None:
        super().__init__(lambda *args, **kwargs: None)
        self._task = task

    def decode(self, payload: bytes, names: Names | None = None) -> tuple[list[Any], dict[str, Any]]:
        args, kwargs = super().decode(payload, names)
        if not envelope_in(args) and (reason := misfit(self._task, args, kwargs)):
            raise ValueError(reason)
        return args, kwargs

    def _unmarked(self, value: Any) -> list[Any]:
        if envelope_in([value]):
            return [value]
        function = self._task.func
        return Parameters(partial(function, None) if self._task.takes_context else function)._unmarked(value)


def misfit(task: Any, args: Sequence[Any], kwargs: Mapping[str, Any]) -> str | None:
    """Return the reason if the function of a task certainly cannot take these arguments."""
    try:
        _parameters_of(task.func).check([None, *args] if task.takes_context else args, kwargs)
    except TypeError as error:
        return str(error)
    return None


def bare_call(args: Sequence[Any], kwargs: Mapping[str, Any]) -> tuple[Any, Any]:
    """Return the arguments of the caller for those of an input."""
    envelope = envelope_in(args)
    return (tuple(envelope["args"]), envelope["kwargs"]) if envelope else (args, kwargs)


_parameters_of = cache(Parameters)
