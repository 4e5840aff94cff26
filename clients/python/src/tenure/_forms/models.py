"""The parts in which a model of pydantic 2 travels. Only the application imports that package.

A model with a field of an unknown type, such as ``HttpUrl``, travels as pydantic's JSON and is validated again. That
JSON has all fields, so the names of those that were set travel beside it.

If that JSON would change the model, for example by excluding a field, only the fields of unknown types travel as
pydantic's JSON. Release 0.9.0 cannot read this form. If even that changes a field, as it does a ``SecretStr``, the
application must register its type.
"""

from __future__ import annotations

import dataclasses
import sys
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import lru_cache
from typing import Any

from .hints import with_mapping_classes
from .sets import stable


def is_model(cls: type) -> bool:
    """Return true for a subclass of ``pydantic.BaseModel``."""
    return issubclass(cls, getattr(sys.modules.get("pydantic.main"), "BaseModel", ())) and hasattr(cls, "model_fields")


def is_instance(value: Any, cls: type) -> bool:
    """Return true for an instance of a model. That of a generic one may have lost its type arguments."""
    return isinstance(value, vars(cls).get("__pydantic_generic_metadata__", {}).get("origin") or cls)


def validated(cls: Any, data: Any) -> Any:
    """Return the model for plain JSON. The :class:`ValueError` for invalid data does not quote it."""
    try:
        return with_stable_sets(cls.model_validate(data))
    except Exception as error:
        cause = str(error)
        if is_validation_error(type(error)):
            entries = error_args(error)[1:4]
            cause = "; ".join(f"`{'.'.join(map(str, path))}`: {text}" if path else text for _, text, *path in entries)
        raise ValueError(f"it is not a valid `{cls.__name__}` ({cause})") from None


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


def split_state_of(model: Any, encode: Callable[[Any], object]) -> tuple[dict[str, Any], dict[str, str]]:
    """Return the state of a model without the fields that ``encode`` refuses, and pydantic's JSON of those.

    Raises :class:`TypeError` for a field that has neither form.
    """
    state, texts = state_of(model), {}
    for name, value in _fields(model).items():
        try:
            encode(value)
        except TypeError as error:
            if (text := _json_of_field(type(model), name, value)) is None:
                raise TypeError(f"in the field `{name}` of `{type(model).__name__}`, {error}") from None
            texts[name] = text
            del state["fields"][name]
    return state, texts


def joined_state(cls: Any, state: dict[str, Any], texts: dict[str, str]) -> dict[str, Any]:
    """Return the state of a model for a result of :func:`split_state_of`. A field that the class lacks is dropped."""
    parsed = {name: _adapter(cls, name).validate_json(texts[name]) for name in texts if name in cls.model_fields}
    return {**state, "fields": {**state["fields"], **with_stable_sets(parsed)}}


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
    fields = with_mapping_classes(cls, state["fields"])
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


def _json_of_field(cls: Any, name: str, value: Any) -> str | None:
    """Return the JSON text that pydantic makes of one field, or ``None`` if that changes it."""
    with suppress(Exception):
        adapter = _adapter(cls, name)
        text: str = adapter.dump_json(value, by_alias=True, round_trip=True, warnings=False).decode()
        copy = adapter.validate_json(text)
        if copy == value and set_fields_of(copy) == set_fields_of(value):
            return text
    return None


@lru_cache(maxsize=1024)
def _adapter(cls: Any, name: str) -> Any:
    return sys.modules["pydantic"].TypeAdapter(cls.model_fields[name].annotation)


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
