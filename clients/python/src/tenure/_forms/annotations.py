"""Checks a stored value, such as the value of a step, against the type that the current code expects.

A stored value names its own types. Suppose that a deployment changes the return annotation of a step from ``int`` to a
dataclass. The new code would then fail on the old value. Only the outer types and the item types of containers are
compared. An annotation that cannot be evaluated accepts every value.

``returned_by`` finds the expected type, and ``fitted`` checks a value against it. A value *fits* if it has that type,
or is plain JSON that can be converted to it, such as a dictionary for a dataclass. A *model* is a pydantic model.
``decoder_of`` returns the decoder of a class with a known encoding, such as a date. ``stable`` gives a set an order
that is the same in every process, and ``plain_type`` is like ``type``, but takes such a set for an ordinary one.
"""

from __future__ import annotations

import dataclasses
import sys
import types
from contextlib import suppress
from enum import Enum
from functools import lru_cache, partial
from typing import Any, Literal, get_args, get_origin, get_type_hints

from . import models
from .hints import MAPPINGS, UNIONS
from .sets import plain_type, stable
from .values import decoder_of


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
    if wanted is Any:
        return value
    origin, arguments = get_origin(wanted), get_args(wanted)
    if origin in UNIONS:
        return _fitted_to_union(value, wanted)
    cls = origin or wanted
    if origin is Literal or not isinstance(cls, type) or _is_unchecked(cls):
        return value
    try:
        instance = value if _is_instance(value, cls) else _converted(value, cls)
        fit = _with_fitted_items(instance, arguments)
        # `MAPPINGS` has the constructors of the classes that are stored as a plain `dict`, such as `defaultdict`.
        return MAPPINGS[cls](fit) if cls in MAPPINGS and type(fit) is dict else fit
    except ValueError:
        raise
    except Exception as error:
        raise ValueError(f"it is not a valid `{cls.__name__}`: {error}") from error


@lru_cache(maxsize=1024)
def _evaluated(annotation: str, module: str) -> Any:
    # Evaluates only the return annotation: the parameters may name types that only a type checker imports.
    holder = types.SimpleNamespace(__annotations__={"return": annotation})
    try:
        return get_type_hints(holder, vars(sys.modules[module]))["return"]
    except Exception:
        return Any


def _fitted_to_union(value: Any, union: Any) -> Any:
    """Return a value as a member of a union. A member whose type the value already has is tried first."""
    converted = []
    for member in sorted(get_args(union), key=lambda member: plain_type(value) not in (member, get_origin(member))):
        with suppress(ValueError):
            fit = fitted(value, member)
            # Prefers a member that leaves the value unchanged: a list of strings may also fit `list[date]`.
            if get_origin(member) is plain_type(value) and (fit is value or fit == value):
                return fit
            converted.append(fit)
    if converted:
        return converted[0]
    raise ValueError(f"it has the type `{plain_type(value).__name__}`, and the code expects `{union}`")


def _is_unchecked(cls: type) -> bool:
    """Return true for protocols and the constructs of ``typing``. An awaitable stands for the value that it gives."""
    return getattr(cls, "_is_protocol", False) or cls.__module__ == "typing" or hasattr(cls, "__await__")


def _is_instance(value: Any, cls: type) -> bool:
    """Return true if a value is an instance of a class, or of the base class as which that class is encoded."""
    # A class with `_fields` is a named tuple.
    if issubclass(cls, Enum) or hasattr(cls, "_fields") or dataclasses.is_dataclass(cls):
        return isinstance(value, cls)
    if models.is_model(cls):
        return models.is_instance(value, cls)
    if cls is not bool and issubclass(cls, (int, float)):
        return isinstance(value, (int, float))
    base = next((base for base in cls.__mro__ if base in (bool, str, list, tuple, dict) or decoder_of(base)), cls)
    return isinstance(value, base)


def _converted(value: Any, cls: Any) -> Any:
    """Return the instance of a class that plain JSON stands for."""
    if models.is_model(cls) and (isinstance(value, dict) or getattr(cls, "__pydantic_root_model__", False)):
        return models.with_stable_sets(cls.model_validate(value))
    if issubclass(cls, Enum):
        return cls(value)
    if dataclasses.is_dataclass(cls) and isinstance(value, dict):
        return _dataclass_from_fields(value, cls)
    if isinstance(value, list) and issubclass(cls, (tuple, set, frozenset)):
        return cls(*value) if hasattr(cls, "_fields") else stable(cls(value))
    if isinstance(value, str) and (decode := decoder_of(cls)) and not issubclass(cls, _NOT_FROM_TEXT):
        return decode(value)
    raise ValueError(f"it has the type `{plain_type(value).__name__}`, and the code expects `{cls.__name__}`")


def _dataclass_from_fields(fields: dict[str, Any], cls: Any) -> Any:
    try:
        wanted = get_type_hints(cls)
    except Exception:
        wanted = {}
    return cls(**{name: fitted(item, wanted.get(name, Any)) for name, item in fields.items()})


def _with_fitted_items(value: Any, arguments: tuple[Any, ...]) -> Any:
    """Return a container with fitted items. Keys are not compared, since a result has them as text."""
    if type(value) is dict and len(arguments) == 2:
        return {key: fitted(item, arguments[1]) for key, item in value.items()}
    # Older versions of Python give the empty tuple, `tuple[()]`, the arguments `((),)`.
    if plain_type(value) not in (list, tuple, set, frozenset) or not arguments or arguments == ((),):
        return value
    # `list[int]` and `tuple[int, ...]` have one type for all items. `tuple[int, str]` has a type for each position.
    is_uniform = len(arguments) == 1 or arguments[1] is Ellipsis
    if not is_uniform and len(arguments) != len(value):
        raise ValueError(f"it has {len(value)} items, and the code expects {len(arguments)}")
    item_types = [arguments[0]] * len(value) if is_uniform else arguments
    return stable(plain_type(value)(map(fitted, value, item_types)))


#: The types that are never built from a string, because its meaning would be ambiguous.
_NOT_FROM_TEXT = (bytes, bytearray, set, frozenset)
