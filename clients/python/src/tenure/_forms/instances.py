"""Compares the fields of dataclasses, named tuples and pydantic models with their annotations.

An object travels as its fields, and no constructor or validator runs again. The sender refuses a field that does not
have its annotated type. So if the receiver finds one, it has another version of the class, and converts the value if
that is plain JSON for the new type, or else refuses it.
"""

from __future__ import annotations

import dataclasses
from enum import Enum
from functools import lru_cache
from typing import Any

from . import models
from .codecs import is_named_tuple
from .hints import fields_of
from .sets import plain_type, stable
from .shapes import ANY, Reader


class Members:
    """The value of a field that holds enum members, although its class has pydantic's ``use_enum_values``.

    pydantic replaces a member only when it validates one, which it does not for a default or an assignment.
    """

    def __init__(self, value: Any) -> None:
        self.value = value


class Layout:
    """The fields of a class, with the shapes of their annotations."""

    def __init__(self, cls: Any) -> None:
        self._name = cls.__name__
        config, hints = getattr(cls, "__pydantic_config__", {}), fields_of(cls)
        if models.is_model(cls):
            config, hints = cls.model_config, {name: (it.annotation, {}) for name, it in cls.model_fields.items()}
            self._defaults = {name: field.default for name, field in cls.model_fields.items()}
        elif is_named_tuple(cls):
            self._defaults = {name: cls._field_defaults.get(name, dataclasses.MISSING) for name in cls._fields}
        else:
            self._defaults = {field.name: field.default for field in dataclasses.fields(cls)}
        reader = Reader()
        self.shapes = {name: reader.shape_of(*hints[name]) if name in hints else ANY for name in self._defaults}
        #: The classes that the annotations name.
        self.classes = reader.classes
        #: True if pydantic lets instances have fields that the class does not declare.
        self.allows_extra = config.get("extra") == "allow"
        #: True if pydantic stores the value of an enum member in a field, such as ``1``, instead of ``Color.RED``.
        self._stores_enum_values = bool(config.get("use_enum_values"))

    def sent(self, fields: dict[str, Any]) -> dict[str, Any]:
        """Return the fields to encode. Raises :class:`TypeError` if one does not have its annotated type."""
        sent = dict(fields)
        for name, value in fields.items():
            if name not in self.shapes:
                continue
            try:
                annotated = value if type(value) in self.shapes[name].unchanged else self._annotated(name, value)
            except ValueError as error:
                raise TypeError(str(error)) from None
            if annotated is value:
                if self._stores_enum_values and _has_members(value):
                    sent[name] = Members(value)
            elif self._stores_enum_values and _with_enum_values(annotated) == value:
                sent[name] = annotated  # The values travel as members, which have names.
            else:
                raise TypeError(f"{self._misfit(name)}, so it would arrive with another type")
        return sent

    def received(self, name: str, value: Any, *, keeps_members: bool = False) -> Any:
        """Return a decoded field as annotated. Raises :class:`ValueError` if it does not fit.

        ``keeps_members`` is true for a field that was sent as :class:`Members`.
        """
        if name not in self.shapes:
            if not self.allows_extra:
                raise ValueError(f"`{self._name}` has no field `{name}`")
            return value
        if type(value) not in self.shapes[name].unchanged:
            value = self._annotated(name, value)
        return _with_enum_values(value) if self._stores_enum_values and not keeps_members else value

    def _annotated(self, name: str, value: Any) -> Any:
        default = self._defaults[name]
        # Older code writes `day: date = None`. A default that stands for a member must get its name all the same.
        is_default = type(value) is type(default) and (value == default) is True
        if is_default and not self._stores_enum_values:
            return value
        try:
            return self.shapes[name].restore(value)
        except ValueError as error:
            if is_default:
                return value
            raise ValueError(f"{self._misfit(name)}: {error}") from None

    def _misfit(self, name: str) -> str:
        return f"the field `{name}` of `{self._name}` does not fit its annotation"


@lru_cache(maxsize=1024)
def layout_of(cls: type) -> Layout:
    """Return the layout of a dataclass, a named tuple or a model."""
    return Layout(cls)


def _has_members(value: Any) -> bool:
    """Return true if :func:`_with_enum_values` would replace anything."""
    if plain_type(value) in (list, tuple, set, frozenset, dict):
        return any(map(_has_members, value.items() if type(value) is dict else value))
    return isinstance(value, Enum)


def _with_enum_values(value: Any) -> Any:
    """Replace the members of enums by their values, also in containers."""
    if plain_type(value) in (list, tuple, set, frozenset):
        return stable(plain_type(value)(map(_with_enum_values, value)))
    if type(value) is dict:
        return {_with_enum_values(key): _with_enum_values(item) for key, item in value.items()}
    return value.value if isinstance(value, Enum) else value
