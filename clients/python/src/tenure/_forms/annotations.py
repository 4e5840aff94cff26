"""Checks a stored value, such as the value of a step, against the type that the current code expects.

Suppose that a deployment changes the return annotation of a step from ``int`` to a dataclass. The new code would then
fail on the old value. An annotation that cannot be evaluated accepts every value.
"""

from __future__ import annotations

import sys
from functools import lru_cache, partial
from typing import Any

from .hints import evaluated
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
    try:
        shape = _shape_of(wanted)
    except TypeError:  # The metadata of `Annotated` may have no hash.
        shape = Reader().shape_of(wanted, {})
    return shape.restore(value)


@lru_cache(maxsize=1024)
def _evaluated(annotation: str, module: str) -> Any:
    return evaluated(annotation, vars(sys.modules[module]))


@lru_cache(maxsize=1024)
def _shape_of(wanted: Any) -> Shape:
    return Reader().shape_of(wanted, {})
