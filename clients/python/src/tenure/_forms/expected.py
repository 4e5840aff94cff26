"""The types that the annotations of a function expect of its arguments and of its result.

The caller and the worker apply the same check. So a call that the caller accepts can only be refused by a worker with
another version of the code.
"""

from __future__ import annotations

import inspect
from collections.abc import Mapping, Sequence
from typing import Any

from .hints import Scope
from .shapes import ANY, Reader, Shape


class Placeholder(dict[str, Any]):
    """Stands for an object that the cluster supplies later, such as the failure for a hook. It fits any annotation."""


class Expected:
    """The annotation of one parameter, or of a result.

    If a decorator may convert the value, the annotation may describe the value only after that conversion. Then no
    value is refused, and only tuples, keys and enums are built from plain JSON.
    """

    def __init__(self, subject: str, shape: Shape = ANY, *, decorator_may_convert: bool = False) -> None:
        # `subject` names the value in messages, such as "the argument `to` of `move`".
        self._subject, self.shape, self._decorator_may_convert = subject, shape, decorator_may_convert

    def fitted(self, value: Any, *, is_strict: bool = False) -> Any:
        """Return a value as annotated. Raises :class:`ValueError` if it does not fit.

        With ``is_strict``, a decorator makes no difference.
        """
        if type(value) in self.shape.unchanged or type(value) is Placeholder:
            return value
        is_strict = is_strict or not self._decorator_may_convert
        try:
            return self.shape.restore(value, is_strict)
        except ValueError as error:
            if not is_strict:
                return value
            raise ValueError(f"{self._subject} does not fit its annotation: {error}") from None


class ExpectedArguments:
    """The annotations of all parameters of a function."""

    def __init__(self, owner: str, signature: inspect.Signature, scope: Scope, *, decorator_may_convert: bool) -> None:
        # The annotations of `*args` and `**kwargs`.
        self._more_positional = self._more_named = _UNKNOWN
        self._positional: dict[str, Expected] = {}
        self._named: dict[str, Expected] = {}
        reader = Reader()
        for name, parameter in signature.parameters.items():
            shape = reader.shape_of(parameter.annotation, scope)
            # A default of `None` also allows `None` as an argument.
            shape = shape.or_none() if parameter.default is None else shape
            subject = f"the argument `{name}` of `{owner}`"
            expected = Expected(subject, shape, decorator_may_convert=decorator_may_convert)
            if parameter.kind in (parameter.POSITIONAL_ONLY, parameter.POSITIONAL_OR_KEYWORD):
                self._positional[name] = expected
            if parameter.kind in (parameter.POSITIONAL_OR_KEYWORD, parameter.KEYWORD_ONLY):
                self._named[name] = expected
            if parameter.kind is parameter.VAR_POSITIONAL:
                self._more_positional = expected
            if parameter.kind is parameter.VAR_KEYWORD:
                self._more_named = expected
        self._by_position = [*self._positional.values()]
        self._positions_may_shift = decorator_may_convert
        #: The classes that the annotations name.
        self.classes = reader.classes
        #: For each positional parameter, the classes whose instances need no conversion.
        self.unchanged = [expected.shape.unchanged for expected in self._by_position]

    def fitted(
        self, args: Sequence[Any], kwargs: Mapping[str, Any], *, is_strict: bool = False
    ) -> tuple[list[Any], dict[str, Any]]:
        """Return the arguments as annotated. Raises :class:`ValueError` if one does not fit."""
        by_position, more = self._by_position, self._more_positional
        # Suppose that a decorator supplies `db` to `def f(db, x)`. The caller's first argument is then `x`. So with a
        # decorator, positions are trusted only if the call has a value for every positional parameter.
        given = len(args) + len(self._positional.keys() & kwargs.keys())
        if self._positions_may_shift and not is_strict and given != len(by_position):
            by_position, more = [], _UNKNOWN
        expected = [*by_position, *[more] * (len(args) - len(by_position))]
        return (
            [one.fitted(value, is_strict=is_strict) for one, value in zip(expected, args)],
            {key: self._named.get(key, self._more_named).fitted(it, is_strict=is_strict) for key, it in kwargs.items()},
        )


_UNKNOWN = Expected("an argument")
