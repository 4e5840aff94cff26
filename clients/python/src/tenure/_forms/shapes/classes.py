"""The shapes of classes that are not containers, and of literals.

``Instance`` accepts the instances of its class, and passes any other value to ``_from_other``. Its subclasses convert
plain JSON there, such as the string ``"2030-01-01"`` for a ``date``.
"""

from __future__ import annotations

import dataclasses
import re
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from datetime import date, datetime, time
from decimal import Decimal
from enum import Enum
from functools import partial
from pathlib import Path, PurePath, PurePosixPath, PureWindowsPath
from types import MemberDescriptorType
from typing import Any
from uuid import UUID

from .. import models
from ..codecs import PLAIN, as_builtin, attributes_in, codec_of, decoder_of
from ..names import name_of
from .base import Misfit, Shape


class Instance(Shape):
    """The shape of a class that is native to JSON, or whose encoded instances name their class."""

    def __init__(self, cls: type) -> None:
        self.name = cls.__name__
        # As in Python's typing, an `int` also counts as a `float`.
        self._classes = (int, float) if cls is float else (cls,)
        self.unchanged = frozenset(self._classes)
        self._cls: Any = cls

    def restore(self, value: Any, builds: bool = True) -> Any:
        # `as_builtin` turns a number of numpy or a lazy string of Django into the built-in value that is sent for it.
        if isinstance(value, self._classes) or isinstance(as_builtin(value), self._classes):
            return value
        # A script that is also imported as a module has each of its classes twice.
        if any(it.__name__ == self.name and name_of(it) == name_of(self._cls) for it in type(value).__mro__):
            return value
        return self._from_other(as_builtin(value), builds)

    def _from_other(self, value: Any, builds: bool) -> Any:
        """Return the instance that a value of another class stands for. This base class converts nothing."""
        raise Misfit(value, self.name)

    def _built(self, build: Callable[[Any], Any], value: Any) -> Any:
        """Return ``build(value)``, and turn any failure into a ``ValueError``."""
        try:
            return build(value)
        except Exception:
            # The message does not quote the value, because some clients may read failures but not inputs.
            raise ValueError(f"the `{type(value).__name__}` is not a valid `{self.name}`") from None


class Parsed(Instance):
    """A class in ``PARSERS``, such as ``date``, which other languages send as a string."""

    def _from_other(self, value: Any, builds: bool) -> Any:
        if builds and (type(value) is str or (self._cls is Decimal and type(value) in (int, float))):
            return self._built(PARSERS[self._cls], value)
        raise Misfit(value, self.name)


class EnumMember(Instance):
    """An enum, whose members other languages send as their values. A member of another enum does not fit."""

    def _from_other(self, value: Any, builds: bool) -> Any:
        if value is None or type(value) not in PLAIN:
            raise Misfit(value, self.name)
        return self._built(self._cls, value)


class Subclass(Instance):
    """A subclass that is sent as its ``base`` class, such as ``class UserId(str)``. Its constructor rebuilds it."""

    def __init__(self, cls: type, base: Any) -> None:
        super().__init__(cls)
        self.unchanged = frozenset()
        self._bases = (int, float) if base is float else (base,)
        # A class such as `numpy.floating` is abstract.
        self._is_abstract = cls.__module__ == "numpy" and bool(cls.__subclasses__())

    def restore(self, value: Any, builds: bool = True) -> Any:
        if isinstance(value, self._cls):
            # The sender checks that the receiver will be able to rebuild it.
            if not decoder_of(self._cls) and self._cls.__module__ != "numpy":
                codec = codec_of(self._cls)
                sent = codec.decode(codec.encode(value)) if codec else self._bases[-1](value)
                if not isinstance(sent, self._cls):
                    self._check_rebuilding(value, sent)
            return value
        if not isinstance(plain := as_builtin(value), self._bases):
            raise Misfit(value, self.name)
        return value if self._is_abstract else self._built(self._rebuilt, plain)

    def _check_rebuilding(self, value: Any, plain: Any) -> None:
        try:
            rebuilt = self._rebuilt(plain)
        except Exception:
            raise ValueError(f"a `{self.name}` would arrive as its base class; see tenure.register_type") from None
        with suppress(Exception):  # Some attributes, such as arrays, cannot be compared.
            if _state_of(rebuilt) == _state_of(value):
                return
        # The receiver could not notice this loss. So it is no `ValueError`, with which a result is stored all the same.
        raise TypeError(f"a `{self.name}` would lose its attributes; see tenure.register_type")

    def _rebuilt(self, plain: Any) -> Any:
        value = self._cls(plain)
        # A number of numpy may round, and NaN equals nothing.
        if self._cls.__module__ != "numpy" and value != plain:
            raise ValueError
        return value


class Validated(Instance):
    """A type that only pydantic knows, such as ``HttpUrl``. Some, like ``EmailStr``, have no instances of their own."""

    def _from_other(self, value: Any, builds: bool) -> Any:
        if not builds:
            return value
        valid = self._built(partial(models.validated_as, self._cls), value)
        return value if type(valid) is type(value) and valid == value else valid


class Dataclass(Instance):
    """A dataclass, which other languages send as an object."""

    def __init__(self, cls: type, fields: Mapping[str, Shape]) -> None:
        super().__init__(cls)
        self._fields = fields

    def _from_other(self, value: Any, builds: bool) -> Any:
        if not (builds and isinstance(value, dict)):
            raise Misfit(value, self.name)
        fields = {name: self._field(name, item) for name, item in value.items()}
        try:
            return self._cls(**fields)
        except Exception as error:
            raise ValueError(f"the object is not a valid `{self.name}`: {error}") from error

    def _field(self, name: str, value: Any) -> Any:
        if name not in self._fields:
            raise ValueError(f"`{self.name}` has no field `{name}`")
        if value is None and any(it.name == name and it.default is None for it in dataclasses.fields(self._cls)):
            return None
        try:
            return self._fields[name].restore(value)
        except ValueError as error:
            raise ValueError(f"in the field `{name}` of `{self.name}`, {error}") from None


class NamedTuple(Instance):
    """A named tuple, which other languages send as a list."""

    def __init__(self, cls: type, fields: Sequence[Shape]) -> None:
        super().__init__(cls)
        self._fields = fields

    def _from_other(self, value: Any, builds: bool) -> Any:
        names, defaults = self._cls._fields, self._cls._field_defaults
        # Another named tuple does not fit, because its positions have other meanings.
        if type(value) not in (list, tuple):
            raise Misfit(value, self.name)
        if not len(names) - len(defaults) <= len(value) <= len(names):
            raise Misfit(value, f"{self.name} of {len(names)} items")
        items = [shape.restore(item, builds) for shape, item in zip(self._fields, value)]
        # `tuple.__new__` bypasses the constructor of a subclass, which may take other arguments.
        return tuple.__new__(self._cls, items + [defaults[name] for name in names[len(items) :]])


class Model(Instance):
    """A model of pydantic, which validates the plain JSON of other languages itself."""

    def restore(self, value: Any, builds: bool = True) -> Any:
        return value if models.is_instance(value, self._cls) else super().restore(value, builds)

    def _from_other(self, value: Any, builds: bool) -> Any:
        # A root model wraps a single value of any type, so it need not arrive as an object.
        is_root = getattr(self._cls, "__pydantic_root_model__", False) and value is not None
        if not (builds and (isinstance(value, dict) or is_root)):
            raise Misfit(value, self.name)
        return models.validated(self._cls, value)


class Literals(Shape):
    """The values of a ``Literal``."""

    def __init__(self, constants: Sequence[Any]) -> None:
        self.name = f"Literal[{', '.join(map(repr, constants))}]"
        self.unchanged = frozenset(map(type, constants)) & {type(None)}
        self._constants = constants

    def restore(self, value: Any, builds: bool = True) -> Any:
        plain = as_builtin(value)
        # The types are compared first, because `1 == True` in Python.
        if any(
            isinstance(plain, type(it)) and (type(it) is bool) is (type(plain) is bool) and plain == it
            for it in self._constants
        ):
            return value
        for it in self._constants:
            if isinstance(it, Enum) and type(it.value) is type(plain) and it.value == plain:
                return it
        raise Misfit(value, self.name)


def _state_of(value: Any) -> dict[str, Any]:
    """Return the attributes of a value, including its slots."""
    declared = (item for cls in type(value).__mro__ if "__slots__" in vars(cls) for item in vars(cls).items())
    slots = (name for name, it in declared if isinstance(it, MemberDescriptorType) and hasattr(value, name))
    return {**attributes_in(value), **{name: getattr(value, name) for name in slots}}


def _time_parser(cls: type) -> Callable[[str], Any]:
    def parse(text: str) -> Any:
        # Python before 3.11 reads no `Z`, and only three or six decimals.
        text = re.sub(r"\.\d+", lambda decimals: decimals[0].ljust(7, "0")[:7], re.sub("Z$", "+00:00", text))
        return (decoder_of(cls) or cls)(text)

    return parse


#: The classes that can be parsed from a string. ``bytes`` is missing because its string could have any encoding.
PARSERS: dict[type, Callable[[Any], Any]] = {
    datetime: _time_parser(datetime),
    time: _time_parser(time),
    date: date.fromisoformat,
    Decimal: lambda value: Decimal(str(value)),
    UUID: UUID,
    **{cls: cls for cls in (Path, PurePath, PurePosixPath, PureWindowsPath)},
}
