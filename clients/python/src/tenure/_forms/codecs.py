"""Codecs: the conversions of the standard classes that JSON lacks, and of the classes that an application registers."""

from __future__ import annotations

import base64
import sys
from collections import Counter, OrderedDict, defaultdict
from collections.abc import Callable
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from functools import cached_property
from pathlib import Path, PurePosixPath, PureWindowsPath
from typing import Any, NamedTuple, TypeVar
from uuid import UUID
from zoneinfo import ZoneInfo

from . import arrays, frames
from .names import name_of
from .sets import stable

T = TypeVar("T")

#: The classes that JSON has, other than its containers.
SCALARS = (str, int, float, bool, type(None))
PLAIN: frozenset[type] = frozenset(SCALARS)
#: The only class of keys that JSON preserves.
TEXT: frozenset[type] = frozenset({str})


class Codec(NamedTuple):
    name: str
    encode: Callable[[Any], Any]
    decode: Callable[[Any], Any]


def register_type(
    cls: type[T], encode: Callable[[T], Any], decode: Callable[[Any], T], *, name: str | None = None
) -> None:
    """Allow values of this class as arguments, results and checkpoints. Call this in both callers and workers.

    ``encode`` converts an instance to any serializable value, and ``decode`` converts that value back. ``name`` is
    stored with the tasks, and defaults to the class's module and name. The two functions also apply to subclasses that
    have no encoding of their own.
    """
    new = Codec(name or name_of(cls), encode, decode)
    others = [other for other, known in _BY_CLASS.items() if known.name == new.name]
    if new.name in _RESERVED or any(name_of(other) != name_of(cls) for other in others):
        raise ValueError(f"the type name `{new.name}` is reserved or already registered; choose another `name`")
    _BY_CLASS[cls] = _BY_NAME[new.name] = new


def codec_of(cls: type) -> Codec | None:
    """Return the codec of a class, or else of its nearest base class that has one."""
    return _BY_CLASS.get(cls) or next((_BY_CLASS[base] for base in cls.__mro__ if base in _BY_CLASS), None)


def decoder_named(name: str) -> Callable[[Any], Any] | None:
    """Return the function that decodes the known or registered class with this name."""
    return _BY_NAME[name].decode if name in _BY_NAME else None


def decoder_of(cls: type) -> Callable[[Any], Any] | None:
    """Return the function that decodes a known or registered class."""
    return _BY_CLASS[cls].decode if cls in _BY_CLASS else None


def is_named_tuple(cls: type) -> bool:
    """Return true for the class of a named tuple."""
    return issubclass(cls, tuple) and hasattr(cls, "_fields")


def attributes_in(value: object) -> dict[str, Any]:
    """Return the attributes in the ``__dict__`` of a value, without those that Python adds or computes again."""
    return {
        name: item
        for name, item in getattr(value, "__dict__", {}).items()
        if name != "__orig_class__" and not isinstance(getattr(type(value), name, None), cached_property)
    }


def as_builtin(value: Any) -> Any:
    """Return a number of numpy or a lazy string of Django as a built-in value, unless its type is registered."""
    # The kinds "biuf" are numpy's booleans, signed integers, unsigned integers and floats.
    is_number = _is_instance(value, "numpy", "generic") and value.dtype.kind in "biuf"
    # Django uses `Promise` for lazy values of any type. The method `casefold` shows that this one is a string.
    is_lazy = _is_instance(value, "django.utils.functional", "Promise") and hasattr(value, "casefold")
    if not (is_number or is_lazy) or not _BY_CLASS.keys().isdisjoint(type(value).__mro__):
        return value
    # For a `longdouble`, `item` returns the numpy value unchanged, because a float cannot hold it.
    return value.item() if is_number else str.__str__(str(value))


def check_same(value: object, plain: object) -> None:
    """Refuse a value of a subclass that its base cannot hold, such as ``pandas.NaT`` or one with nanoseconds."""
    if value != plain:
        raise TypeError(
            f"{value!r} of the type `{name_of(type(value))}` would arrive as {plain!r}; "
            "convert it, or see tenure.register_type"
        )


def _is_instance(value: object, module: str, class_name: str) -> bool:
    cls = getattr(sys.modules.get(module), class_name, None)
    return isinstance(cls, type) and isinstance(value, cls)


def _datetime_text(moment: datetime | time) -> str:
    """Return a date or a time of day, with the name of its zone in brackets (RFC 9557)."""
    if isinstance(moment, datetime) and type(moment) is not datetime:
        # Checks that a subclass loses nothing. It compares without the zone, because Python considers a time in an hour
        # that the clocks repeat unequal to every time of another zone.
        local = moment.replace(tzinfo=None)
        check_same(local, datetime.combine(datetime.date(local), datetime.time(local)))
    zone = moment.tzinfo.key if isinstance(moment.tzinfo, ZoneInfo) else None
    text = datetime.isoformat(moment) if isinstance(moment, datetime) else time.isoformat(moment)
    return text + (f"[{zone}]" if zone else "")


def _parse_datetime(text: str) -> datetime:
    text, _, zone = text.rstrip("]").partition("[")
    sent = datetime.fromisoformat(text)
    if not zone:
        return sent
    # An hour that the clocks repeat has two offsets.
    first = sent.replace(tzinfo=ZoneInfo(zone))
    return first if first.utcoffset() == sent.utcoffset() else first.replace(fold=1)


def _parse_time(text: str) -> time:
    text, _, zone = text.rstrip("]").partition("[")
    return time.fromisoformat(text).replace(tzinfo=ZoneInfo(zone)) if zone else time.fromisoformat(text)


def _timedelta_parts(span: timedelta) -> list[int]:
    plain = timedelta.__pos__(span)  # A subclass may give these attributes another meaning.
    check_same(span, plain)
    return [plain.days, plain.seconds, plain.microseconds]


def _base64(data: bytes | bytearray) -> str:
    return base64.b64encode(data).decode()


def _defaultdict_parts(value: defaultdict[Any, Any]) -> list[Any]:
    for name, factory in _FACTORIES.items():
        if value.default_factory is factory:
            return [name, dict(value)]
    raise TypeError("the factory of a `defaultdict` must be a built-in type such as `list`; send dict(…) instead")


#: The factories that a ``defaultdict`` may have, by the names under which they are sent.
_FACTORIES: dict[str | None, Any] = {
    None: None,
    **{cls.__name__: cls for cls in (bool, int, float, str, list, tuple, set, dict, Counter, Decimal, timedelta)},
}

_BY_CLASS: dict[type, Codec] = {
    datetime: Codec("datetime", _datetime_text, _parse_datetime),
    date: Codec("date", date.isoformat, date.fromisoformat),
    time: Codec("time", _datetime_text, _parse_time),
    timedelta: Codec("timedelta", _timedelta_parts, lambda it: timedelta(*it)),
    Decimal: Codec("decimal", Decimal.__str__, Decimal),
    UUID: Codec("uuid", UUID.__str__, UUID),
    bytes: Codec("bytes", _base64, base64.b64decode),
    bytearray: Codec("bytearray", _base64, lambda text: bytearray(base64.b64decode(text))),
    set: Codec("set", list, lambda members: stable(set(members))),
    frozenset: Codec("frozenset", list, lambda members: stable(frozenset(members))),
    # These names have a prefix, because applications may have registered the plain names themselves.
    Path: Codec("tenure:path", str, Path),
    PurePosixPath: Codec("tenure:posix-path", str, PurePosixPath),
    PureWindowsPath: Codec("tenure:windows-path", str, PureWindowsPath),
    Counter: Codec("tenure:counter", dict, Counter),
    OrderedDict: Codec("tenure:ordered-dict", lambda it: dict(it.items()), OrderedDict),
    defaultdict: Codec("tenure:defaultdict", _defaultdict_parts, lambda it: defaultdict(_FACTORIES[it[0]], it[1])),
}
_BY_NAME = {known.name: known for known in _BY_CLASS.values()}

#: The tags that do not belong to a single class. ``call`` is the tag for the arguments of a task.
_RESERVED = {"call", "tuple", "dict", "dataclass", "enum", "namedtuple", *arrays.DECODERS, *frames.DECODERS}
_RESERVED |= {f"tenure:{name}" for name in ("dataclass", "guarded", "member", "members", "named-tuple")}
_RESERVED |= {"tenure:model", "tenure:model-fields"}
