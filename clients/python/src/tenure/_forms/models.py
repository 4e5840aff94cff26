"""The parts in which a model of pydantic 2 travels. Only the application imports that package.

A model with a field of an unknown type, such as ``HttpUrl``, travels as pydantic's JSON and is validated again. If that
would change the field, as it does a ``SecretStr``, the application must register its type. That JSON has
all fields, so the names of those that were set travel beside it.
"""

from __future__ import annotations

import dataclasses
import sys
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from .sets import stable


def is_model(cls: type) -> bool:
    """Return true for a subclass of ``pydantic.BaseModel``."""
    return issubclass(cls, getattr(sys.modules.get("pydantic.main"), "BaseModel", ())) and hasattr(cls, "model_fields")


def state_of(model: Any) -> dict[str, Any]:
    """Return the values of a model, from which it is restored without another validation."""
    return {"fields": _fields(model), "set": sorted(model.model_fields_set), "private": model.__pydantic_private__}


def json_of(model: Any) -> str | None:
    """Return the JSON text that pydantic makes of a model, or ``None`` if that changes a field, such as a secret."""
    try:
        text: str = model.model_dump_json(by_alias=True, round_trip=True)
        return text if _fields(model.model_validate_json(text)) == _fields(model) else None
    except ValueError:
        return None


def set_fields_of(model: Any) -> list[Any]:
    """Return the path and the set fields of a model and of each model inside it, unless all of its fields are set."""
    partial = ((path, it) for path, it in _models_in(model, ()) if not it.model_fields_set >= _fields(it).keys())
    return [[list(path), sorted(it.model_fields_set)] for path, it in partial]


def restored(cls: Any, state: dict[str, Any] | str, set_fields: Sequence[Any] = ()) -> Any:
    """Return the model for a result of :func:`state_of`, or for those of :func:`json_of` and :func:`set_fields_of`.

    Newer fields get their defaults.
    """
    if isinstance(state, str):
        model, by_path = cls.model_validate_json(state), {tuple(path): names for path, names in set_fields}
        for path, part in _models_in(model, ()) if by_path else ():
            if path in by_path:
                _mark_as_set(part, by_path[path])
        return with_stable_sets(model)
    fields = state["fields"]
    for name, field in cls.model_fields.items():
        if name not in fields and field.is_required():
            raise ValueError(f"the field `{name}` of `{cls.__name__}` is missing")
    model = cls.model_construct(_fields_set=set(state["set"]), **fields)
    # That has called `model_post_init`, whose changes the fields have already.
    vars(model).update({name: fields[name] for name in cls.model_fields if name in fields})
    if model.__pydantic_private__ is not None:
        model.__pydantic_private__.update(state["private"] or {})
    _mark_as_set(model, state["set"])  # A subclass may override `model_construct`, and ignore `_fields_set`.
    return model


def with_stable_sets(value: Any) -> Any:
    """Return a value that pydantic has just built, with sets that have the same order in every process."""
    if is_model(type(value)):
        vars(value).update(with_stable_sets(vars(value)))
    elif type(value) is dict:
        return {key: with_stable_sets(item) for key, item in value.items()}
    elif type(value) in (list, tuple, set, frozenset):
        return stable(type(value)(map(with_stable_sets, value)))
    return value


def is_validation_error(cls: type) -> bool:
    """Return true for a subclass of ``pydantic.ValidationError``, which keeps its content outside of ``args``."""
    return getattr(sys.modules.get("pydantic_core"), "ValidationError", None) in cls.__mro__


def error_args(error: Any) -> tuple[Any, ...]:
    """Return the title and the first entries of a validation error. Their inputs may be large or secret."""
    return error.title, *([it["type"], it["msg"], *it["loc"]] for it in error.errors()[:ENTRIES_MAX])


def validation_error(cls: Any, title: str = "", *entries: Any) -> Any:
    """Return the error for a result of :func:`error_args`, without the entries that were cut to a text."""
    custom = sys.modules["pydantic_core"].PydanticCustomError
    details = [{"type": custom(*it[:2]), "loc": tuple(it[2:]), "input": None} for it in entries if type(it) is list]
    return cls.from_exception_data(title, details)


def _mark_as_set(model: Any, names: Sequence[str]) -> None:
    object.__setattr__(model, "__pydantic_fields_set__", set(names))


def _models_in(value: Any, path: tuple[str | int, ...]) -> Iterator[tuple[tuple[str | int, ...], Any]]:
    """Yield the models in a value. A path has the names of fields, and the positions of other items."""
    parts: Iterable[tuple[str | int, Any]] = ()
    if is_model(type(value)):
        yield path, value
        parts = _fields(value).items()
    elif dataclasses.is_dataclass(type(value)):
        parts = ((field.name, getattr(value, field.name, None)) for field in dataclasses.fields(value))
    elif isinstance(value, dict):
        parts = enumerate(value.values())
    elif isinstance(value, (list, tuple, deque)):
        parts = enumerate(value)
    elif isinstance(value, (set, frozenset)):
        parts = enumerate(sorted(value, key=repr))
    for key, part in parts:
        yield from _models_in(part, (*path, key))


def _fields(model: Any) -> dict[str, Any]:
    declared = {name: value for name, value in vars(model).items() if name in type(model).model_fields}
    return {**declared, **(model.model_extra or {})}


#: The number of entries of a validation error that fit into a stored error.
ENTRIES_MAX = 50
