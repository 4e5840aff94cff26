"""Checks a stored value, such as the value of a step, against the type that the current code expects.

Suppose that a deployment changes the return annotation of a step from ``int`` to a dataclass. The new code would then
fail on the old value. An annotation that cannot be evaluated accepts every value.
"""

from __future__ import annotations

import sys
from contextlib import suppress
from functools import lru_cache, partial
from typing import Any

from .codecs import PLAIN
from .hints import Scope, evaluated
from .shapes import Reader, Shape


def returned_by(function: object) -> Any:
    """Return the type of the value of a function, also of an ``async`` one.

    The annotation ``None`` says that no code uses the value, so it gives ``Any``.
    """
    while isinstance(function, partial):
        function = function.func
    try:
        annotation = function.__annotations__["return"]
        if isinstance(annotation, str):
            annotation = _evaluated(annotation, function.__module__)
    except Exception:
        return Any
    return Any if annotation in (None, type(None)) else annotation


def fitted(value: Any, wanted: Any) -> Any:
    """Return a value as this type. Plain JSON is converted. Raises :class:`ValueError` if it does not fit."""
    if wanted is Any or wanted is type(value):
        return value
    return _shape_of(wanted)[0].restore(value)


def check_returned(value: Any, function: object) -> None:
    """Raise :class:`TypeError` if the readers of a function's value would rebuild a subclass without its attributes."""
    if type(value) not in PLAIN:
        check_subclasses(value, *_shape_of(returned_by(function)))


def check_subclasses(value: Any, shape: Shape, has_subclass: bool) -> None:
    """Raise :class:`TypeError` if readers with this shape would rebuild a subclass without its attributes."""
    if has_subclass:
        with suppress(ValueError):  # The readers notice and report a value that does not fit.
            shape.restore(value, builds=False)


def read_shape(annotation: Any, scope: Scope) -> tuple[Shape, bool]:
    """Return the shape of an annotation, and true if it names a subclass that is sent as its base class."""
    reader = Reader()
    return reader.shape_of(annotation, scope), reader.has_subclass


def _shape_of(wanted: Any) -> tuple[Shape, bool]:
    try:
        return _cached_shape(wanted)
    except TypeError:  # The metadata of `Annotated` may have no hash.
        return read_shape(wanted, {})


@lru_cache(maxsize=1024)
def _evaluated(annotation: str, module: str) -> Any:
    return evaluated(annotation, vars(sys.modules[module]))


@lru_cache(maxsize=1024)
def _cached_shape(wanted: Any) -> tuple[Shape, bool]:
    return read_shape(wanted, {})
