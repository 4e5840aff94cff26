"""Restores the types that a stored value has lost as JSON, from the type that the caller expects."""

from __future__ import annotations

from contextlib import suppress
from functools import lru_cache
from typing import Any

from .shapes import Notes, Reader, Shape


def retyped(value: Any, wanted: Any) -> Any:
    """Return a value with the tuples, keys, enums and classes that this type names. One that does not fit stays."""
    if wanted is Any or wanted is type(value):
        return value
    with suppress(ValueError):
        return shape_of(wanted).restore(value, Notes())
    return value


def shape_of(wanted: Any) -> Shape:
    """Return the shape of a type."""
    try:
        return _shape_of(wanted, repr(wanted))
    except TypeError:  # The metadata of `Annotated` may have no hash.
        return Reader().shape_of(wanted, {})


@lru_cache(maxsize=1024)
def _shape_of(wanted: Any, _text: str) -> Shape:
    """Cache the shape of a type. The key has its ``repr``, since unions in different orders compare as equal."""
    return Reader().shape_of(wanted, {})
