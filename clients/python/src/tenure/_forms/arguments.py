"""The input of a task for the arguments of a function.

No argument is ``null``, one argument is its value, and several are a list, as in Rust. Arguments that only a name can
pass, and named ones of a decorated function, are ``{"$tenure": "call", "args": […], "kwargs": {…}}``.

So a list can be one argument or several, and ``null`` one or none. Workers of release 0.3.0 and of other languages must
read the same JSON, so the difference is in the white space after it: ``MARK``, and then ``GIVEN`` or ``DEFAULT`` for
each value. A default is sent only because a worker of release 0.3.0 needs a value for each parameter.
"""

from __future__ import annotations

import inspect
import json
import sys
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from .text import json_text
from .values import TAG, from_json, to_json

MARK, GIVEN, DEFAULT = "  ", " ", "\t"


class Parameters:
    """The parameters of a function."""

    def __init__(self, function: Callable[..., Any]) -> None:
        self._signature = _signature(function)
        # A decorator may supply some arguments.
        outer = function if inspect.isfunction(function) else function.__call__  # type: ignore[operator]
        self._outer = _signature(outer, follow_wrapped=False) if hasattr(function, "__wrapped__") else None
        by_place = (inspect.Parameter.POSITIONAL_ONLY, inspect.Parameter.POSITIONAL_OR_KEYWORD)
        self._positional = [one for one in self._signature.parameters.values() if one.kind in by_place]

    def encode(self, args: Sequence[Any], kwargs: Mapping[str, Any]) -> str:
        """Return the input for these arguments. Raises :class:`TypeError` if they do not fit."""
        bound = self._bind(args, kwargs)
        # Only a decorator can tell a named argument from a positional one.
        if bound is None or (kwargs and self._outer is not None):
            return encode(args, kwargs)
        given = set(bound.arguments)
        defaults = {one.name: one.default for one in self._positional if one.name not in given}
        if not defaults or not _is_plain(defaults):
            return encode(bound.args, bound.kwargs)
        bound.arguments.update(defaults)
        if bound.kwargs:
            return encode(args, kwargs)
        return _marked(
            to_json(bound.args), "".join(GIVEN if one.name in given else DEFAULT for one in self._positional)
        )

    def decode(self, payload: bytes) -> tuple[list[Any], dict[str, Any]]:
        """Return the arguments for an input. Raises :class:`ValueError` if it does not fit."""
        data = json.loads(payload or b"null")
        if isinstance(data, dict) and data.get(TAG) == "call":
            args, kwargs = from_json([data.get("args", []), data.get("kwargs", {})], payload)
            if not isinstance(args, list) or not isinstance(kwargs, dict):
                raise ValueError("`args` must be a list, and `kwargs` an object")
        else:
            value = from_json(data, payload)
            args, kwargs = self._by_marks(value, payload) or (self._unmarked(value) if payload else [], {})
        try:
            self._bind(args, kwargs)
        except TypeError as error:
            raise ValueError(error) from None
        return args, kwargs

    def has_name(self, name: str, count: int) -> bool:
        """Return true if a parameter with this name is left after ``count`` positional arguments."""
        one = self._signature.parameters.get(name)
        is_named = one is not None and one.kind in (one.POSITIONAL_OR_KEYWORD, one.KEYWORD_ONLY)
        return is_named and all(filled.name != name for filled in self._positional[:count])

    def takes_name(self, name: str, count: int = 0) -> bool:
        """Return true if the function or a decorator takes this named argument after ``count`` positional ones."""
        outer = list(self._outer.parameters.values()) if self._outer else []
        takes_any = any(one.kind is one.VAR_KEYWORD for one in (*self._signature.parameters.values(), *outer))
        return takes_any or self.has_name(name, count) or any(one.name == name for one in outer)

    def _bind(self, args: Sequence[Any], kwargs: Mapping[str, Any]) -> inspect.BoundArguments | None:
        """Return the arguments by parameter, or ``None`` if they fill all by position or fit only a decorator."""
        if not kwargs and len(args) == len(self._positional) == len(self._signature.parameters):
            return None  # Binding would take much of the time of a short task.
        try:
            return self._signature.bind(*args, **kwargs)
        except TypeError:
            if self._outer is None:
                raise
        self._outer.bind(*args, **kwargs)
        return None

    def _by_marks(self, value: Any, payload: bytes) -> tuple[list[Any], dict[str, Any]] | None:
        """Return the arguments that the caller has given, if the input has our marks."""
        ending = payload[len(payload.rstrip(b" \t")) :].decode()
        marks = ending[len(MARK) :]
        values = [value] if len(marks) == 1 else [] if value is None else value
        if not ending.startswith(MARK) or not isinstance(values, list) or len(values) != len(marks):
            return None
        count = len(marks.partition(DEFAULT)[0])
        if GIVEN in marks[max(count, len(self._positional)) :]:
            raise ValueError("too many positional arguments")
        later = zip(self._positional[count:], values[count:], marks[count:])
        return values[:count], {parameter.name: item for parameter, item, mark in later if mark == GIVEN}

    def _unmarked(self, value: Any) -> list[Any]:
        """Return the arguments from release 0.3.0, from another language, or for a task that was given by its name."""
        if not self._signature.parameters:
            return []
        if not isinstance(value, list) and value is not None:
            return [value]
        count = len(self._positional)
        if value is None:
            return [] if count != 1 and self._takes(0) else [None]
        if len(value) < 2 or not self._takes(len(value)):
            return [value]
        if len(value) == count or not self._takes(1):
            return value
        raise ValueError(f'the list could mean 1 or {len(value)} arguments; send {{"{TAG}": "call", "args": […]}}')

    def _takes(self, count: int) -> bool:
        try:
            self._signature.bind(*range(count))
        except TypeError:
            return False
        return True


def encode(args: Sequence[Any], kwargs: Mapping[str, Any]) -> str:
    """Return the input for exactly these arguments."""
    values = to_json(args)
    if kwargs:
        return json_text({TAG: "call", "args": values, "kwargs": to_json(kwargs)})
    is_clear = len(values) == 1 and values[0] is not None and not isinstance(values[0], list)
    return json_text(values[0]) if is_clear else _marked(values, GIVEN * len(values))


def _marked(values: list[Any], marks: str) -> str:
    return json_text(values[0] if len(values) == 1 else values or None) + MARK + marks


def _signature(function: Callable[..., Any], *, follow_wrapped: bool = True) -> inspect.Signature:
    if sys.version_info >= (3, 14):
        import annotationlib

        # An annotation may name a type that only a type checker imports.
        return inspect.signature(
            function, follow_wrapped=follow_wrapped, annotation_format=annotationlib.Format.FORWARDREF
        )
    return inspect.signature(function, follow_wrapped=follow_wrapped)


def _is_plain(value: Any) -> bool:
    try:
        json.dumps(value)
    except (TypeError, ValueError):
        return False
    return True
