"""The shapes of classes that are not containers, and of literals.

Suppose that a task has the parameter ``day: date``, and a client in another language sends ``"2030-01-01"``. The
annotation is parsed into a *shape*, here ``Parsed(date)``, whose method ``restore`` converts the string to a ``date``.
A Python sender runs ``restore``, too, to find out in advance which types the receiver could not restore.

Read ``Instance`` first. Its ``restore`` accepts the instances of its class, and passes any other value to
``_from_other``, which most subclasses override. Each shape also tells its callers three things:

* ``unchanged``: the classes whose instances ``restore`` would return as they are, so that the call can be skipped.
* ``is_scalar``: true if no JSON object can stand for a value of this shape.
* ``own_classes``: the classes that the annotation names.

``notes`` carries the settings and the findings of one conversion:

* ``notes.converts`` allows conversions from plain JSON, as in the example.
* ``notes.distance`` grows for each value that does not have exactly the annotated type, so that a union can choose its
  closest alternative.
* ``notes.reject`` does not raise. It records a mismatch in ``notes.misfit``, and returns the value unchanged. A
  mismatch is *doubtful* if it can arise although sender and receiver have the same code.
* ``notes.loss`` warns the sender of a type that the receiver cannot restore.

``restore`` can fail in two ways. A value of the wrong type, such as a list for the ``date``, is only recorded with
``notes.reject``. If a conversion applies but fails, as for the string ``"2030-13-01"``, it raises :class:`ValueError`.

``as_received`` returns a value as it would be after a trip through JSON, where a tuple becomes a list, for example.
``PLAIN`` has the classes of JSON's scalars, such as ``str`` and ``int``.
"""

from __future__ import annotations

import dataclasses
import re
from collections.abc import Callable, Mapping, Sequence
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from pathlib import Path, PurePath, PurePosixPath, PureWindowsPath
from typing import Any
from uuid import UUID

from .. import models
from ..losses import PLAIN, as_received
from ..values import as_builtin, decoder_of
from .base import Notes, Shape


class Instance(Shape):
    """The shape of a class that is native to JSON, or whose encoded instances name their class."""

    def __init__(self, cls: type) -> None:
        self.name = cls.__name__
        self.unchanged = frozenset({cls})
        self.is_scalar = issubclass(cls, _SCALARS)
        self._cls: Any = cls

    @property
    def own_classes(self) -> Sequence[type]:
        return [self._cls]

    def restore(self, value: Any, notes: Notes) -> Any:
        if type(value) in self.unchanged:
            return value

        notes.distance += 1
        # `as_builtin` turns a number of numpy or a lazy string of Django into a built-in value.
        return value if isinstance(value, self._cls) else self._from_other(as_builtin(value), notes)

    def _from_other(self, value: Any, notes: Notes) -> Any:
        """Return the instance that a value of another class stands for. This base class converts nothing."""
        # `as_builtin` may have made the value fit. As in Python's typing, an `int` also counts as a `float`.
        fits = isinstance(value, (int, float) if self._cls is float else self._cls)
        # A class outside `_SCALARS` may be sent through a codec that the application has registered, possibly for a
        # base class. Its decoder may return any type, so a mismatch does not prove that the code has changed.
        may_have_codec = self._cls not in _SCALARS
        return value if fits else notes.reject(value, self.name, is_doubtful=may_have_codec)

    def _reject(self, value: Any, notes: Notes) -> Any:
        """Record a mismatch. It is doubtful if the names agree: a module imported twice has each class twice."""
        return notes.reject(value, self.name, is_doubtful=any(it.__name__ == self.name for it in type(value).__mro__))

    def _built(self, build: Callable[[Any], Any], value: Any) -> Any:
        """Return ``build(value)``, and turn any failure into a ``ValueError``."""
        try:
            return build(value)
        except Exception:
            # The message does not quote the value, because some clients may read failures but not inputs.
            raise ValueError(f"the `{type(value).__name__}` is not a valid `{self.name}`") from None


class Parsed(Instance):
    """A class in ``PARSERS``, such as ``date``, which other languages send as a string."""

    def _from_other(self, value: Any, notes: Notes) -> Any:
        is_number = self._cls is Decimal and type(value) in (int, float)
        if notes.converts and (isinstance(value, str) or is_number):
            return self._built(PARSERS[self._cls], as_received(value))
        return notes.reject(value, self.name)


class EnumMember(Instance):
    """An enum."""

    def _from_other(self, value: Any, notes: Notes) -> Any:
        plain = as_received(value)
        if plain is None or type(plain) not in PLAIN:
            return self._reject(value, notes)
        member = self._built(self._cls, plain)
        # A pydantic model with `use_enum_values` holds the values instead of the members, so they are only validated.
        return value if notes.has_enum_values else member


class Subclass(Instance):
    """A subclass that is sent as its ``base`` class, such as ``class UserId(str)``, which arrives as a ``str``.

    Only the classes of numpy and pandas are known to be restorable from such a value.
    """

    def __init__(self, cls: type, base: Any) -> None:
        super().__init__(cls)
        self.unchanged = frozenset()
        self.is_scalar = base not in (list, tuple, dict, set, frozenset)
        self._base = base
        self._is_restored = cls.__module__.partition(".")[0] in ("numpy", "pandas")
        # An abstract class such as `numpy.floating` cannot be instantiated.
        self._is_abstract = cls.__module__ == "numpy" and bool(cls.__subclasses__())

    def restore(self, value: Any, notes: Notes) -> Any:
        if isinstance(value, self._cls):
            # A class with a registered decoder keeps its type, so the sender needs no warning.
            if notes.is_sending and not self._is_restored and not decoder_of(self._cls):
                notes.loss = notes.loss or f"a `{self.name}` arrives as a `{self._base.__name__}`"
            return value
        notes.distance += 1
        plain = as_received(value)
        if not isinstance(plain, (int, float) if self._base is float else self._base):
            return notes.reject(value, self.name, is_doubtful=True)
        return self._built(self._cls, plain) if self._is_restored and not self._is_abstract else value


class Dataclass(Instance):
    """A dataclass, which other languages send as an object."""

    def __init__(self, cls: type, fields: Mapping[str, Shape]) -> None:
        super().__init__(cls)
        self._fields = fields

    def _from_other(self, value: Any, notes: Notes) -> Any:
        if not (notes.converts and isinstance(value, dict)):
            return self._reject(value, notes)
        fields = {name: self._field(name, item, notes) for name, item in value.items()}
        try:
            return self._cls(**fields)
        except Exception as error:
            raise ValueError(f"the object is not a valid `{self.name}`: {error}") from error

    def _field(self, name: str, value: Any, notes: Notes) -> Any:
        """Restore one field. A mismatch raises an error here, which names the field."""
        if name not in self._fields:
            raise ValueError(f"`{self.name}` has no field `{name}`")
        # The field gets empty notes, so that its own mismatch can be told from earlier ones. `add` merges them below.
        field_notes = notes.fresh()
        try:
            restored = self._fields[name].restore(value, field_notes)
            if field_notes.misfit and not (value is None and self._has_default_none(name)):
                raise ValueError(field_notes.misfit)
        except ValueError as error:
            raise ValueError(f"in the field `{name}` of `{self.name}`, {error}") from None
        # The only misfit that gets here is `None` for a field with that default, which is accepted.
        field_notes.misfit = None
        notes.add(field_notes)
        return restored

    def _has_default_none(self, name: str) -> bool:
        return any(field.name == name and field.default is None for field in dataclasses.fields(self._cls))


class Model(Instance):
    """A model of pydantic, which validates the plain JSON of other languages itself."""

    def restore(self, value: Any, notes: Notes) -> Any:
        return value if models.is_instance(value, self._cls) else super().restore(value, notes)

    def _from_other(self, value: Any, notes: Notes) -> Any:
        # A root model wraps a single value of any type, so it need not arrive as an object.
        is_root = getattr(self._cls, "__pydantic_root_model__", False) and value is not None
        if not (notes.converts and (isinstance(value, dict) or is_root)):
            return self._reject(value, notes)
        model = models.validated(self._cls, as_received(value))
        # Each key that the model has ignored counts against it in a union.
        notes.distance += 0 if is_root else max(0, len(value) - len(model.model_fields_set))
        return model


class LiteralValues(Shape):
    """The values of a ``Literal`` that share one class. A ``Literal`` with several classes is a union of these."""

    unchanged = frozenset()
    is_scalar = True

    def __init__(self, values: Sequence[Any]) -> None:
        self.name = f"Literal[{', '.join(map(repr, values))}]"
        # Each constant is found by its received form. The type is part of the key, because `1 == True` in Python.
        self._values = {(type(as_received(value)), as_received(value)): value for value in values}

    @property
    def own_classes(self) -> Sequence[type]:
        return [type(value) for value in self._values.values() if isinstance(value, Enum)]

    def restore(self, value: Any, notes: Notes) -> Any:
        plain = as_received(value)
        if not isinstance(plain, (*PLAIN, bytes, Enum)) or (type(plain), plain) not in self._values:
            return notes.reject(value, self.name)
        constant = self._values[type(plain), plain]
        notes.distance += type(constant) is not type(value)
        return constant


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

_SCALARS: tuple[type, ...] = (*PLAIN, *PARSERS, bytes, bytearray, timedelta, Enum)
