"""The types that a result loses on its way, and that an annotation brings back.

Every language reads a result, so its tuples are lists, its keys are texts, and its enums of texts or numbers are their
values. A part that does not fit the annotation stays as it is.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from contextlib import suppress
from enum import Enum
from functools import lru_cache
from itertools import repeat
from typing import Annotated, Any, Literal, get_args, get_origin, get_type_hints

from .annotations import UNIONS, fitted


def retyped(value: Any, wanted: Any) -> Any:
    """Return a result with the tuples, keys and enums that this type names."""
    if wanted is Any or wanted is type(value):
        return value
    members = _members(wanted)
    if len(members) > 1:
        # A member that the value is already comes first.
        members.sort(key=lambda member: type(value) not in (member, get_origin(member)))
        members = [member for member in members if _fits(value, member)]
    with suppress(ValueError, TypeError):
        return _retyped(value, members[0]) if members else value
    return value


def _members(wanted: Any) -> list[Any]:
    """Return the alternatives of a type, without aliases and metadata."""
    origin, arguments = get_origin(wanted), get_args(wanted)
    if origin in UNIONS:
        return [member for argument in arguments for member in _members(argument)]
    if origin is Literal:
        return [*dict.fromkeys(map(type, arguments))]
    if origin is Annotated:
        return _members(arguments[0])
    for alias in ("__supertype__", "__value__"):
        with suppress(AttributeError, NameError):
            return _members(getattr(wanted, alias))
    return [wanted]


def _fits(value: Any, member: Any) -> bool:
    try:
        fitted(value, member)
    except ValueError:
        return False
    return all(key in value for key in getattr(member, "__required_keys__", ()))


def _retyped(value: Any, wanted: Any) -> Any:
    cls, arguments = get_origin(wanted) or wanted, get_args(wanted)
    if issubclass(cls, Enum):
        return cls(value)
    if type(value) is dict and hasattr(cls, "__required_keys__"):
        return {key: retyped(item, _fields(cls).get(key, Any)) for key, item in value.items()}
    if type(value) is dict and issubclass(cls, Mapping):
        keys, items, *_ = *arguments, Any, Any
        members = _members(keys)
        typed = {_key(key, members): retyped(item, items) for key, item in value.items()}
        return typed if len(typed) == len(value) else value
    if type(value) is list and issubclass(cls, tuple):
        return _tuple(value, cls, arguments)
    if type(value) is list and issubclass(cls, Iterable) and len(arguments) == 1:
        return [retyped(item, arguments[0]) for item in value]
    return value


def _tuple(items: list[Any], cls: Any, arguments: tuple[Any, ...]) -> Any:
    if hasattr(cls, "_fields"):
        return cls._make(_tuple(items, tuple, tuple(_fields(cls).get(name, Any) for name in cls._fields)))
    if cls is not tuple:
        return items
    if arguments[1:] == (Ellipsis,):
        return tuple(map(retyped, items, repeat(arguments[0])))
    return tuple(map(retyped, items, arguments) if len(arguments) == len(items) else items)


def _key(key: Any, members: list[Any]) -> Any:
    """Return the key of one of these types whose text in JSON is ``key``."""
    if type(key) is not str or str in members or Any in members:
        return key
    readings = [key]
    with suppress(ValueError):
        if json.dumps(scalar := json.loads(key)) == key and not isinstance(scalar, (str, list, dict)):
            readings.append(scalar)
    return next((retyped(it, member) for it in readings for member in members if _fits(it, member)), key)


@lru_cache(maxsize=1024)
def _fields(cls: Any) -> dict[str, Any]:
    try:
        return get_type_hints(cls)
    except Exception:
        return {}
