"""Inputs that are plain JSON, as other languages, the command line and a call by the name of a task type send them.

As in Rust, the input of ``f()`` is ``null``, the input of ``f(1)`` is ``1``, and the input of ``f(1, 2)`` is
``[1, 2]``. The keys of an object may also name the parameters. So some inputs have two *readings*: ``[1, 2]`` is also
the input of ``f([1, 2])``. The worker runs the function only if exactly one reading fits it.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from .._base.text import json_text
from .decoding import is_object
from .values import TAG, dumps, to_json

#: The positional and the named arguments of a call.
Arguments = tuple[list[Any], dict[str, Any]]

#: The input without arguments, for a place where an empty input has another meaning.
NO_ARGUMENTS = json_text({TAG: "call"})


def plain_input(args: Sequence[Any], kwargs: Mapping[str, Any]) -> str:
    """Return the input for a task whose function is unknown, and may be in another language."""
    if kwargs:
        return json_text({TAG: "call", "args": to_json([*args]), "kwargs": to_json(dict(sorted(kwargs.items())))})
    # An empty input, unlike `null`, can only mean that there are no arguments.
    return dumps(args[0] if len(args) == 1 else [*args]) if args else ""


def readings_of(data: Any, *, has_parameters: bool) -> list[Arguments]:
    """Return the arguments that an input may stand for. The first reading explains best why none fits."""
    one: Arguments = [data], {}
    if _is_failure(data):
        return [one] if has_parameters else [([], {})]
    if data is None or (data == [] and not has_parameters):
        return [([], {}), one]
    if isinstance(data, list) and len(data) > 1:
        return [one, (data, {})]
    return [one, ([], data)] if is_object(data) else [one]


def _is_failure(data: Any) -> bool:
    """Return true for the object that the cluster gives to a failure hook."""
    return isinstance(data, dict) and data.keys() >= {"text", "error", "is_lost", "failed", "total"}
