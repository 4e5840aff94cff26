"""Encodes and restores the models of pydantic 2. This module never imports pydantic; only the application does.

Suppose that a task takes an ``Order``, which is a pydantic model. The worker should get an equal ``Order``, so the
sender uses the first of these three forms that can carry it:

1. The values of all fields, which Tenure encodes like any other values. They are not validated again. The sender calls
   :func:`state_of`, and the receiver :func:`restored`.
2. pydantic's JSON for the fields whose types Tenure cannot encode, such as ``HttpUrl``, and values for the others
   (:func:`split_state` and :func:`parsed_fields`).
3. pydantic's JSON of the whole model, if a field needs the model's own serializer. The receiver validates it again
   (:func:`json_of` and :func:`parsed`).

If even the third form changes a field, as it does a ``SecretStr``, the application must register the field's type.

pydantic also remembers which fields are *set*: given explicitly by the application, and not filled with a default. Its
JSON has all fields and so loses this information. The names of the set fields therefore travel beside it.

The other functions serve two purposes. :func:`field_names`, :func:`default_of` and :func:`ignored_fields` help a
receiver whose version of the class has renamed, added or removed fields. :func:`error_args` and
:func:`validation_error` take a ``ValidationError`` apart for storage, and rebuild it.
"""

from __future__ import annotations

import dataclasses
import json
import sys
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import lru_cache
from typing import Any

from .sets import stable


def is_model(cls: type) -> bool:
    """Return true for a subclass of ``pydantic.BaseModel``."""
    return issubclass(cls, getattr(sys.modules.get("pydantic.main"), "BaseModel", ())) and hasattr(cls, "model_fields")


def is_instance(value: Any, cls: type) -> bool:
    """Return true for an instance of a model. An instance of a generic model may have lost its type arguments."""
    return isinstance(value, vars(cls).get("__pydantic_generic_metadata__", {}).get("origin") or cls)


def validated(cls: Any, data: Any) -> Any:
    """Return the model for plain JSON. The :class:`ValueError` for invalid data does not quote it."""
    try:
        return with_stable_sets(cls.model_validate(data))
    except Exception as error:
        cause = str(error)
        if is_validation_error(type(error)):
            # Skip the title, and quote the first three entries.
            entries = error_args(error)[1:4]
            cause = "; ".join(f"`{'.'.join(map(str, path))}`: {text}" if path else text for _, text, *path in entries)
        raise ValueError(f"it is not a valid `{cls.__name__}` ({cause})") from None


def state_of(model: Any) -> dict[str, Any]:
    """Return the values of a model, from which it is restored without another validation."""
    return {"fields": fields_of(model), "set": sorted(model.model_fields_set), "private": model.__pydantic_private__}


def json_of(model: Any) -> str | None:
    """Return the JSON text that pydantic makes of a model, or ``None`` if that changes a field, such as a secret."""
    try:
        text: str = model.model_dump_json(by_alias=True, round_trip=True)
        return text if fields_of(model.model_validate_json(text)) == fields_of(model) else None
    except ValueError:
        return None


def split_state(
    cls: type, state: dict[str, Any], encode: Callable[[Any], object]
) -> tuple[dict[str, Any], dict[str, str]]:
    """Return the state of a model without the fields that ``encode`` refuses, and pydantic's JSON of those.

    Raises :class:`TypeError` for a field that has neither form.
    """
    texts = {}
    for name, value in state["fields"].items():
        try:
            encode(value)
        except TypeError as error:
            if (text := _json_of_field(cls, name, value)) is None:
                raise TypeError(f"in the field `{name}` of `{cls.__name__}`, {error}") from None
            texts[name] = text
    return {**state, "fields": {name: it for name, it in state["fields"].items() if name not in texts}}, texts


def parts_of(parts: Any) -> tuple[str, Any, list[Any]]:
    """Return the class name and the state of a model, and the set fields that travel beside its JSON text."""
    if not isinstance(parts, dict):
        name, state = parts
        return name, state, []
    # The dictionary is `{name: None, text: set_fields}`.
    # The key whose value is `None` sorts first, and that key is the name.
    name, text = sorted(parts, key=lambda key: parts[key] is not None)
    return name, text, parts[text]


def field_names(cls: Any, sent: Sequence[str]) -> dict[str, str]:
    """Return the name in this class for each sent field. A field that was renamed has its old name as an alias."""
    names = {name: name for name in sent}
    declared = _declared(cls)
    for name, field in declared.items():
        if name not in names:
            # An alias is a string, an `AliasPath`, or an `AliasChoices` of those. Only a path of one name can be the
            # old name of the field.
            choices = getattr(field.validation_alias, "choices", [field.validation_alias])
            paths = (getattr(choice, "path", [choice]) for choice in (*choices, field.alias))
            aliases = (path[0] for path in paths if len(path) == 1 and path[0] not in declared)
            if alias := next((it for it in aliases if it in names), None):
                names[alias] = name
    return names


def parsed_fields(cls: Any, texts: dict[str, str]) -> dict[str, Any]:
    """Parse the JSON fields of :func:`split_state`. A field that the class lacks stays plain JSON."""
    return {
        name: with_stable_sets(_adapter(cls, name).validate_json(text))
        if name in cls.model_fields
        else json.loads(text)
        for name, text in texts.items()
    }


def validated_as(cls: Any, value: Any) -> Any:
    """Return a value as a type that only pydantic knows, such as ``EmailStr``. Raises an error if it is invalid."""
    return _type_adapter(cls).validate_python(value)


def _validated_field(cls: Any, name: str, value: Any) -> Any:
    """Return a value as the type of a field, without its validators. The :class:`ValueError` does not quote it."""
    try:
        return _adapter(cls, name).validate_python(value)
    except Exception:
        raise ValueError(f"pydantic does not accept the `{type(value).__name__}` for it") from None


def set_fields_of(model: Any) -> list[Any]:
    """Return ``[path, set fields]`` for a model and for each model inside it, except for those with all fields set.

    For example, ``[["address"], ["city"]]`` says that only ``city`` is set in the model in the field ``address``.
    """
    partly_set = ((path, it) for path, it in _models_in(model, ()) if not it.model_fields_set >= fields_of(it).keys())
    return [[list(path), sorted(it.model_fields_set)] for path, it in partly_set]


def parsed(cls: Any, text: str, set_fields: Sequence[Any]) -> Any:
    """Return the model for the results of :func:`json_of` and :func:`set_fields_of`."""
    model, by_path = cls.model_validate_json(text), {tuple(path): names for path, names in set_fields}
    if by_path:
        # Parsing has marked every field as set. Correct that in each model that the sender has listed.
        for path, part in _models_in(model, ()):
            if path in by_path:
                _mark_as_set(part, by_path[path])
    return with_stable_sets(model)


def ignored_fields(model: Any, text: str) -> Iterator[tuple[str, str]]:
    """Yield the class name and the key for each entry of a JSON text that the model parsed from it lacks."""
    return _ignored_in(model, json.loads(text))


def restored(cls: Any, fields: dict[str, Any], given: set[str], private: dict[str, Any] | None) -> Any:
    """Return the model for the parts of :func:`state_of`. Newer fields get their defaults.

    ``given`` has the names of the set fields, and ``private`` has the private attributes.
    """
    for name, field in cls.model_fields.items():
        if name not in fields and field.is_required():
            raise ValueError(f"the field `{name}` of `{cls.__name__}` is missing")
    model = cls.model_construct(_fields_set=set(given), **fields)
    # `model_construct` has run `model_post_init` a second time, after the sender did. This undoes its changes.
    vars(model).update({name: fields[name] for name in cls.model_fields if name in fields})
    for name, field in cls.model_fields.items():
        if name not in fields and _validates_default(field, cls.model_config):
            with suppress(ValueError):  # Only a validator of the model may understand the default.
                vars(model)[name] = _validated_field(cls, name, getattr(model, name))
    if model.__pydantic_private__ is not None:
        model.__pydantic_private__.update(private or {})
    _mark_as_set(model, given)  # A subclass may override `model_construct`, and ignore `_fields_set`.
    return model


def declares(cls: Any, name: str) -> bool:
    """Return true if pydantic, and not the module ``dataclasses``, knows the default of a field of a dataclass."""
    return name in _declared(cls)


def default_of(cls: Any, name: str, others: dict[str, Any]) -> Any:
    """Return the default of a field that pydantic :func:`declares`. Raises :class:`ValueError` if it has none."""
    field = _declared(cls)[name]
    if field.is_required():
        raise ValueError(f"the field `{name}` of `{cls.__name__}` is missing")
    # From pydantic 2.10 on, a factory may take the other fields.
    data = {"validated_data": others} if getattr(field, "default_factory_takes_validated_data", False) else {}
    value = field.get_default(call_default_factory=True, **data)
    if _validates_default(field, getattr(cls, "__pydantic_config__", {})):
        with suppress(ValueError):  # Only a validator of the class may understand the default.
            return _validated_field(cls, name, value)
    return value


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
    """Return the title of a validation error, followed by ``[type, message, *path]`` for each of its first entries.

    The invalid values themselves are left out, because they may be large or secret.
    """
    return error.title, *([it["type"], it["msg"], *it["loc"]] for it in error.errors()[:ENTRIES_MAX])


def validation_error(cls: Any, title: str = "", *entries: Any) -> Any:
    """Return the error for a result of :func:`error_args`, without the entries that were truncated to a string."""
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
def _type_adapter(cls: Any) -> Any:
    return sys.modules["pydantic"].TypeAdapter(cls)


@lru_cache(maxsize=1024)
def _adapter(cls: Any, name: str) -> Any:
    """Return pydantic's converter for the type of one field, which validates and dumps values of that type."""
    return sys.modules["pydantic"].TypeAdapter(_declared(cls)[name].annotation)


def _declared(cls: Any) -> dict[str, Any]:
    """Return pydantic's ``FieldInfo`` for the fields of a model or a dataclass that have one."""
    if is_model(cls):
        return cls.model_fields  # type: ignore[no-any-return]
    # A dataclass of the standard library may use `Field(…)`, too, if pydantic builds its instances.
    info = getattr(sys.modules.get("pydantic.fields"), "FieldInfo", ())
    defaults = {field.name: field.default for field in dataclasses.fields(cls) if isinstance(field.default, info)}
    return {**defaults, **vars(cls).get("__pydantic_fields__", {})}


def _validates_default(field: Any, config: Any) -> bool:
    """Return true if pydantic validates the default of a field. The field's own setting overrides its class's."""
    return bool(config.get("validate_default") if field.validate_default is None else field.validate_default)


def _mark_as_set(model: Any, names: Iterable[str]) -> None:
    object.__setattr__(model, "__pydantic_fields_set__", set(names))


def _models_in(value: Any, path: tuple[str | int, ...]) -> Iterator[tuple[tuple[str | int, ...], Any]]:
    """Yield the models in a value. A path has the names of fields, and the positions of other items."""
    parts: Iterable[tuple[str | int, Any]] = ()
    if is_model(type(value)):
        yield path, value
        parts = fields_of(value).items()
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


def _ignored_in(value: Any, data: Any) -> Iterator[tuple[str, str]]:
    """Walk a parsed value and its JSON ``data`` in parallel, and yield the keys that parsing has dropped."""
    parts: Iterable[tuple[Any, Any]] = ()
    if getattr(type(value), "__pydantic_root_model__", False):
        parts = [(value.root, data)]
    elif is_model(type(value)) and isinstance(data, dict):
        declared, fields = type(value).model_fields.items(), fields_of(value)
        # The JSON may name a field by one of its aliases.
        fields |= {
            alias: fields[name] for name, it in declared for alias in (it.alias, it.serialization_alias) if alias
        }
        yield from ((type(value).__name__, key) for key in data if key not in fields)
        parts = ((fields[key], data[key]) for key in data if key in fields)
    elif dataclasses.is_dataclass(type(value)) and isinstance(data, dict):
        yield from ((type(value).__name__, key) for key in data if not hasattr(value, key))
        parts = ((getattr(value, key, None), data[key]) for key in data)
    elif isinstance(value, dict) and isinstance(data, dict):
        parts = zip(value.values(), data.values())
    elif isinstance(value, (list, tuple, deque)) and isinstance(data, list):
        parts = zip(value, data)
    for part in parts:
        yield from _ignored_in(*part)


def fields_of(model: Any) -> dict[str, Any]:
    """Return the declared and the extra fields of a model."""
    declared = {name: value for name, value in vars(model).items() if name in type(model).model_fields}
    return {**declared, **(model.model_extra or {})}


#: The number of entries of a validation error that fit into a stored error.
ENTRIES_MAX = 50
