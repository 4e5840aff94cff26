"""Translates annotations into shapes.

For example, ``list[tuple[int, date]]`` becomes a ``Homogeneous`` list of a ``FixedTuple``, whose items are an
``Instance`` of ``int`` and a ``Parsed`` date. An annotation that is not understood becomes ``ANY``, which accepts all
values.

``shape_of`` is the entry point. ``_read`` handles the constructs of ``typing``, ``_class_shape`` the generic
containers, and ``_plain_class_shape`` all other classes.
"""

from __future__ import annotations

import dataclasses
import inspect
import sys
from collections import Counter, abc
from contextlib import suppress
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from typing import Annotated, Any, ForwardRef, Literal, get_args, get_origin
from uuid import UUID

from .. import models
from ..codecs import is_named_tuple
from ..hints import UNIONS, Scope, evaluated, fields_of, scope_of
from .base import ANY, NONE, Deferred, OneOf, Shape
from .classes import PARSERS, Dataclass, EnumMember, Instance, Literals, Model, NamedTuple, Parsed, Subclass, Validated
from .containers import MAPPINGS, Dictionary, FixedTuple, Homogeneous, TypedDictionary


class Reader:
    """Reads the annotations of one function. No cache outlives it, because a notebook may define a name again."""

    def __init__(self) -> None:
        #: The shapes of classes, aliases and string annotations, by their name and the ``id`` of their *owner*: the
        #: class or alias itself, or the scope of a string. Each entry also holds the owner, so that its ``id`` is not
        #: reused.
        self._cache: dict[tuple[Any, int], tuple[Shape, Any]] = {}
        #: The classes that the annotations name, without those in the fields of models.
        self.classes: set[type] = set()
        #: True if the annotations name a subclass that is sent as its base class.
        self.has_subclass = False

    def shape_of(self, annotation: Any, scope: Scope) -> Shape:
        """Return the shape of an annotation."""
        try:
            return self._read(annotation, scope)
        except Exception:  # An annotation can be any object.
            return ANY

    def _read(self, annotation: Any, scope: Scope) -> Shape:
        origin, arguments = get_origin(annotation), get_args(annotation)
        if origin in UNIONS:
            members = [self.shape_of(argument, scope) for argument in arguments]
            return ANY if ANY in members else OneOf(members)
        if origin is Literal:
            self.classes.update(map(type, arguments))
            return Literals(arguments)
        if origin is Annotated or getattr(origin, "_name", None) in _QUALIFIERS:
            return self.shape_of(arguments[0], scope)
        if origin in (abc.Awaitable, abc.Coroutine):
            return self.shape_of(arguments[-1], scope)
        if isinstance(annotation, (str, ForwardRef)):
            text = annotation if isinstance(annotation, str) else annotation.__forward_arg__
            return self._cached(text, scope, lambda: self.shape_of(evaluated(annotation, scope), scope))
        if annotation is None or annotation is type(None):
            return NONE
        if isinstance(cls := origin or annotation, type):
            return self._class_shape(cls, annotation, scope)
        if isinstance(annotation, dataclasses.InitVar):
            return self.shape_of(annotation.type, scope)
        # A `NewType`.
        if hasattr(annotation, "__supertype__"):
            return self.shape_of(annotation.__supertype__, scope)
        # An alias from a `type` statement.
        if hasattr(cls, "__value__"):
            return self._cached(
                repr(annotation), cls, lambda: self.shape_of(_alias_value(cls, arguments), scope_of(cls))
            )
        return ANY

    def _class_shape(self, cls: Any, annotation: Any, scope: Scope) -> Shape:
        """Return the shape of a class, which ``annotation`` may give type arguments, as in ``list[int]``."""

        def argument(place: int) -> Shape:
            return self.shape_of(arguments[place], scope) if place < len(arguments) else ANY

        arguments = get_args(annotation)
        if cls is tuple and _has_fixed_length(annotation):
            # Older versions of Python report the arguments of the empty `Tuple[()]` as `((),)`.
            return FixedTuple([] if arguments == ((),) else [*map(argument, range(len(arguments)))])
        if cls in _HOMOGENEOUS_CLASSES:
            return Homogeneous(cls, argument(0))
        if cls in _DICTIONARY_CLASSES:
            return Dictionary(cls, argument(0), ANY if cls is Counter else argument(1))
        if cls in (object, inspect.Parameter.empty) or _is_unchecked(cls):
            return ANY
        return self._cached(cls.__name__, cls, lambda: self._plain_class_shape(cls))

    def _plain_class_shape(self, cls: Any) -> Shape:
        """Return the shape of a class that is not a generic container."""
        self.classes.add(cls)
        if issubclass(cls, Enum):
            return EnumMember(cls)
        if models.is_model(cls):
            return Model(cls)
        if dataclasses.is_dataclass(cls):
            return Dataclass(cls, self._fields(cls))  # type: ignore[arg-type]
        # A `TypedDict`.
        if hasattr(cls, "__required_keys__"):
            return TypedDictionary(cls, self._fields(cls))
        if is_named_tuple(cls):
            fields = self._fields(cls)
            return NamedTuple(cls, [fields.get(name, ANY) for name in cls._fields])
        if cls in PARSERS:
            return Parsed(cls)
        if cls.__module__.partition(".")[0] in ("pydantic", "pydantic_core", "pydantic_extra_types"):
            return Validated(cls)
        base = _base_of(cls)
        if base in (None, cls):
            return Instance(cls)
        self.has_subclass = True
        return Subclass(cls, base)

    def _fields(self, cls: type) -> dict[str, Shape]:
        return {name: self.shape_of(*field) for name, field in fields_of(cls).items()}

    def _cached(self, name: str, owner: Any, read: abc.Callable[[], Shape]) -> Shape:
        """Return the cached shape for a name, or read it.

        Suppose that the dataclass ``Tree`` has a field of type ``list[Tree]``. While ``Tree`` is being read, the cache
        holds a ``Deferred`` placeholder for it, which looks up the finished shape when it is used.
        """
        key = name, id(owner)
        if key not in self._cache:
            self._cache[key] = Deferred(name, lambda: self._cache[key][0]), owner
            shape = ANY
            with suppress(Exception):
                shape = read()
            # An annotation that refers only to itself says nothing, and would recurse forever.
            is_placeholder = shape is self._cache[key][0]
            self._cache[key] = (ANY if is_placeholder else shape), owner
        return self._cache[key][0]


def _alias_value(alias: Any, arguments: tuple[Any, ...]) -> Any:
    """Return the value of a ``type`` statement, with ``arguments`` in place of its type parameters."""
    given = dict(zip(alias.__type_params__, arguments))
    used = getattr(alias.__value__, "__parameters__", ()) if given else ()
    return alias.__value__[tuple(given.get(it, Any) for it in used)] if used else alias.__value__


def _has_fixed_length(annotation: Any) -> bool:
    """Return true for ``tuple[int, str]`` and ``tuple[()]``, and false for ``tuple[int, ...]`` or a bare ``tuple``."""
    arguments = get_args(annotation)
    if not arguments:
        return repr(annotation).endswith("[()]")
    return arguments[-1] is not Ellipsis and not any(repr(it).startswith(("*", "typing.Unpack")) for it in arguments)


def _is_unchecked(cls: type) -> bool:
    """Return true for a class that says too little about its instances, such as a protocol or ``Hashable``."""
    return getattr(cls, "_is_protocol", False) or cls.__module__ in ("typing", "typing_extensions", "collections.abc")


def _base_of(cls: type) -> type | None:
    """Return the built-in or standard class in whose form the instances of ``cls`` are sent, if there is one."""
    if (numpy := sys.modules.get("numpy")) and issubclass(cls, numpy.generic):
        kinds = (numpy.bool_, bool), (numpy.integer, int), (numpy.number, float), (str, str)
        return next((base for kind, base in kinds if issubclass(cls, kind)), None)
    return next((base for base in cls.__mro__ if base in _BASES), None)


#: The wrappers in ``typing`` that do not change the type inside them.
_QUALIFIERS = ("Required", "NotRequired", "ReadOnly", "Final")

_HOMOGENEOUS_CLASSES = {list, tuple, set, frozenset, abc.Set, abc.MutableSet}
_HOMOGENEOUS_CLASSES |= {abc.Iterable, abc.Collection, abc.Reversible, abc.Sequence, abc.MutableSequence}
_DICTIONARY_CLASSES = {dict, abc.Mapping, abc.MutableMapping, *MAPPINGS}

#: The classes with a known encoding, which their subclasses share.
_BASES = {bool, int, float, str, bytes, list, tuple, dict, set, frozenset}
_BASES |= {datetime, date, time, timedelta, Decimal, UUID}
