"""The JSON form of arguments, results and checkpoints.

A value that JSON can express, such as a number or a list, stays *plain*. Any other value is *tagged* with its type:
``date(2026, 1, 2)`` becomes ``{"$tenure": "date", "value": "2026-01-02"}``.

Plain JSON loses some types: a tuple becomes a list, a member of an ``IntEnum`` a number, and the key ``1`` the string
``"1"``. In *exact* mode, these are tagged as well, and so keep their types. Everything inside a tagged value is encoded
in exact mode. A *model* is an instance of a pydantic model.

:mod:`.decoding` converts the JSON back.

``to_json`` calls ``_to_json``, which handles scalars, containers and the classes that have a codec in ``_BY_CLASS``. It
leaves dataclasses, models, arrays and tables to ``_object_to_json``. A tagged value names an application's class as
``module:qualname`` (``name_of``), and the receiver looks that name up with ``imported_class``, ``exact_class`` or
``find_class``. A model's *set fields* are the fields that were given explicitly, and are unrelated to the type ``set``.
"""

from __future__ import annotations

import base64
import dataclasses
import json
import sys
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextvars import ContextVar
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from functools import cached_property
from pathlib import Path, PurePosixPath, PureWindowsPath
from types import ModuleType
from typing import Any, NamedTuple, TypeVar
from uuid import UUID
from weakref import WeakValueDictionary
from zoneinfo import ZoneInfo

from .._base.text import json_text
from . import arrays, frames, models
from .sets import sort_by, stable

T = TypeVar("T")

#: The key that marks a value without a JSON form of its own.
TAG = "$tenure"


class _Codec(NamedTuple):
    name: str
    encode: Callable[[Any], Any]
    decode: Callable[[Any], Any]


class Objects:
    """The application's objects in an encoded value.

    :func:`with_objects` collects them while a value is encoded. The caller can then check them against its annotations,
    for example to find a dataclass whose ``int`` field holds a string, and tell the worker that the mismatch was there
    from the start (see :mod:`.claims`).
    """

    def __init__(self) -> None:
        #: The dataclasses and models that travel as their attributes, each as its class and these attributes.
        self.instances: list[tuple[type, dict[str, Any]]] = []
        #: The classes that the value names.
        self.classes: set[type] = set()
        #: The members of enums, by their ids. A set would not do, because members of different enums may be equal.
        self.members: dict[int, Enum] = {}
        #: The classes of named tuples.
        self.tuples: set[type] = set()

    def add(self, value: Any) -> None:
        """Add the members, named tuples and models of a value that another library encodes."""
        for part in parts_of(value):
            if isinstance(part, Enum):
                self.members[id(part)] = part
            elif is_named_tuple(type(part)):
                self.tuples.add(type(part))
            elif models.is_model(type(part)):
                self.instances.append((type(part), models.fields_of(part)))


@dataclasses.dataclass(frozen=True)
class Exact:
    """A value whose tuples, enums and keys keep their types, although the values around it are plain."""

    value: Any


def register_type(
    cls: type[T], encode: Callable[[T], Any], decode: Callable[[Any], T], *, name: str | None = None
) -> None:
    """Allow values of this class as arguments, results and checkpoints. Call this in both callers and workers.

    ``encode`` converts an instance to any serializable value, and ``decode`` converts that value back. ``name`` is
    stored with the tasks, and defaults to the class's module and name. The two functions also apply to subclasses that
    have no encoding of their own.
    """
    new = _Codec(name or name_of(cls), encode, decode)
    others = [other for other, known in _BY_CLASS.items() if known.name == new.name]
    if new.name in _RESERVED or any(name_of(other) != name_of(cls) for other in others):
        raise ValueError(f"the type name `{new.name}` is reserved or already registered; choose another `name`")
    _BY_CLASS[cls] = _BY_NAME[new.name] = new


def dumps(value: Any) -> str:
    """Return the JSON text of a value. Raises :class:`TypeError` if it has none."""
    return json_text(to_json(value))


def to_json(value: Any, *, is_exact: bool = False) -> Any:
    """Return a value as plain JSON data. Raises :class:`TypeError` if it has no such form.

    With ``is_exact``, tuples, enums and keys keep their types everywhere.
    """
    try:
        return _to_json(value, is_exact)
    except RecursionError:
        raise TypeError("the value contains itself, or is nested too deeply") from None


def with_objects(encode: Callable[[], T]) -> tuple[T, Objects]:
    """Return the result of a function, and the application's objects that it has encoded."""
    objects = Objects()
    token = _OBJECTS.set(objects)
    try:
        return encode(), objects
    finally:
        _OBJECTS.reset(token)


def decoder_named(name: str) -> Callable[[Any], Any] | None:
    """Return the function that decodes the known or registered class with this name."""
    return _BY_NAME[name].decode if name in _BY_NAME else None


def decoder_of(cls: type) -> Callable[[Any], Any] | None:
    """Return the function that decodes a known or registered class."""
    return _BY_CLASS[cls].decode if cls in _BY_CLASS else None


def with_sorted_sets(text: str) -> str:
    """Return a JSON text whose sets have the same order in every process. The white space after it stays."""

    def sort(data: dict[str, Any]) -> dict[str, Any]:
        if data.get(TAG) in ("set", "frozenset"):
            data["value"].sort(key=json.dumps)
        return data

    return json_text(json.loads(text, object_hook=sort)) + text[len(text.rstrip()) :] if TAG in text else text


def without_set_fields(data: dict[str, Any]) -> dict[str, Any]:
    """If a JSON object is an encoded pydantic model, return it without the list of its explicitly set fields."""
    if data.get(TAG) != "tenure:model":
        return data
    name, state, _ = model_parts(data["value"])
    return {**data, "value": [name, {**state, "set": None} if isinstance(state, dict) else state]}


def canonical(value: Any) -> str:
    """Return JSON for a value that is the same in every process. Raises :class:`TypeError` if it has none."""
    return with_sorted_sets(json_text(to_json(value, is_exact=True)))


# `sets.py` sorts the members of a set by their canonical JSON, but importing `canonical` there would be a cycle.
sort_by(canonical)


def name_of(cls: type) -> str:
    """Return the name under which other processes find a class."""
    return f"{module_name(cls.__module__)}:{cls.__qualname__}"


def exact_class(name: str) -> type | None:
    """Return the class with this name, if its module is imported or this process has sent it."""
    return imported_class(name) or _SENT.get(name)


def imported_class(name: str) -> type | None:
    """Return the class with this name, if its module is imported."""
    module, _, path = name.partition(":")
    return _class_in(_module(module), path)


def find_class(name: str) -> type | None:
    """Return the class with this name, if an imported module has it.

    A module that runs as a script does not know its package. So the sender may call it ``jobs`` and this process
    ``app.jobs``, or the reverse. Such a match counts if it finds exactly one class.
    """
    if found := imported_class(name):
        return found
    module, _, path = name.partition(":")
    imported, last = {*sys.modules, module_name("__main__")}, module.rpartition(".")[2]
    similar_modules = (other for other in imported if other.rpartition(".")[2] == module or other == last)
    classes = {_class_in(_module(other), path) for other in similar_modules} - {None}
    return classes.pop() if len(classes) == 1 else None


def is_imported(name: str) -> bool:
    """Return true if this process has imported the module in the name of a class."""
    return name.partition(":")[0] in (module_name("__main__"), *sys.modules)


def module_name(name: str) -> str:
    """Return the name under which other processes import a module of this one."""
    if name != "__main__":
        return name
    main = sys.modules[name]
    return str(main.__spec__.name if main.__spec__ else Path(getattr(main, "__file__", name)).stem)


def is_plain_object(value: dict[Any, Any]) -> bool:
    """Return true if a dictionary travels as a JSON object. In any other one, all keys and values keep their types."""
    if TAG in value:
        return False
    return all(type(key) is str for key in value) or _has_json_keys({as_builtin(key): None for key in value})


def is_named_tuple(cls: type) -> bool:
    """Return true for the class of a named tuple."""
    return issubclass(cls, tuple) and hasattr(cls, "_fields")


def parts_of(value: Any) -> Iterator[Any]:
    """Yield a value and everything in it."""
    yield value
    parts: Iterable[Any] = ()
    if type(value) in SCALARS:
        return
    if isinstance(value, (list, tuple, set, frozenset, deque)):
        parts = value
    elif isinstance(value, Mapping):
        parts = (*value, *value.values())
    elif models.is_model(type(value)):
        parts = models.fields_of(value).values()
    elif dataclasses.is_dataclass(type(value)):
        parts = (getattr(value, field.name, None) for field in dataclasses.fields(value))
    for part in parts:
        yield from parts_of(part)


def _to_json(value: Any, is_exact: bool) -> Any:
    cls = type(value)
    if cls in SCALARS:
        return value
    if cls in _BY_CLASS:
        return _tagged(_BY_CLASS[cls].name, _BY_CLASS[cls].encode(value))
    if isinstance(value, Enum):
        _note_members([value])
        is_plain = isinstance(value, SCALARS) and not is_exact
        return value if is_plain else _tagged("enum", [_sent_name(cls), value.value])
    if isinstance(value, SCALARS):
        return value
    if isinstance(value, (list, tuple)):
        is_named = cls is not list and cls is not tuple and is_named_tuple(cls)
        if is_named and (objects := _OBJECTS.get()) is not None:
            objects.tuples.add(cls)
        if is_exact and isinstance(value, tuple):
            return _tagged("namedtuple", [_sent_name(cls), list(value)]) if is_named else _tagged("tuple", list(value))
        return [_to_json(item, is_exact) for item in value]
    if isinstance(value, dict):
        has_text_keys = all(type(key) is str for key in value)
        if not has_text_keys:
            _note_members(value)
            value = {as_builtin(key): item for key, item in value.items()}
        # A dictionary becomes a tagged list of pairs if it could be mistaken for a tagged value, or if a JSON object
        # cannot hold its keys. JSON turns a key such as `1` into a string, which is acceptable only outside exact mode,
        # and only if no two keys become equal.
        if TAG in value or (not has_text_keys and (is_exact or not _has_json_keys(value))):
            return _tagged("dict", [list(item) for item in value.items()])
        return {key: _to_json(item, is_exact) for key, item in value.items()}
    if cls is Exact:
        return _to_json(value.value, is_exact=True)
    plain = as_builtin(value)
    return plain if type(plain) in SCALARS else _object_to_json(value)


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


def _is_instance(value: object, module: str, class_name: str) -> bool:
    cls = getattr(sys.modules.get(module), class_name, None)
    return isinstance(cls, type) and isinstance(value, cls)


def _has_json_keys(value: dict[Any, Any]) -> bool:
    """Return true if the keys remain distinct in JSON. For example, ``1`` and ``"1"`` do not."""
    if not all(isinstance(key, SCALARS) for key in value):
        return False
    return len(json.loads(json.dumps(dict.fromkeys(value)))) == len(value)


def _object_to_json(value: Any) -> dict[str, Any]:
    """Return the tagged form of a dataclass, a subclass of a class with a codec, a model, an array or a table."""
    cls = type(value)
    # The codec of the nearest base class. A dataclass uses it only if its own attributes cannot be encoded.
    base = next((_BY_CLASS[base] for base in cls.__mro__ if base in _BY_CLASS), None)
    if dataclasses.is_dataclass(cls):
        try:
            attributes = _attributes_of(value)
            return _note_instance(cls, attributes, _tagged("dataclass", [_sent_name(cls), attributes]))
        except TypeError:
            if base is None:
                raise
    if base is not None:
        return _tagged(base.name, base.encode(value))
    if models.is_model(cls):
        return _model_to_json(value)
    # `form_of` returns the tag and the parts of an array or a table, and `None` for any other value.
    if form := arrays.form_of(value) or frames.form_of(value):
        return _tagged(*form)
    raise TypeError(f"a value of the type `{name_of(cls)}` is not JSON serializable; see tenure.register_type")


def _model_to_json(model: Any) -> dict[str, Any]:
    """Return the tagged form of a model, in the first of three encodings that works.

    1. Its *state*: the values of its fields and private attributes, encoded by this module, and its set fields.
    2. The JSON text that pydantic makes of the whole model, provided that it restores every field unchanged.
    3. A mixture: the state without the fields that this module cannot encode, and pydantic's JSON for those fields.
    """
    try:
        state = models.state_of(model)
        return _note_instance(type(model), state["fields"], _tagged("tenure:model", [_sent_name(type(model)), state]))
    except TypeError:
        # A field has a type that only pydantic knows, such as a URL.
        if (objects := _OBJECTS.get()) is not None:
            objects.add(model)
        if (text := models.json_of(model)) is None:
            # Pydantic's JSON would change a field, for example mask a secret, so only the mixture is left.
            return _tagged("tenure:model-fields", [_sent_name(type(model)), *models.split_state_of(model, to_json)])
        name, set_fields = _sent_name(type(model)), models.set_fields_of(model)
        # Stored jobs fix this form: it iterates as the name and the text, with or without the set fields.
        return _tagged("tenure:model", {name: None, text: set_fields} if set_fields else [name, text])


def _note_instance(cls: type, attributes: dict[str, Any], form: dict[str, Any]) -> dict[str, Any]:
    """Record an instance for :func:`with_objects`, and return its encoded form."""
    if (objects := _OBJECTS.get()) is not None:
        objects.instances.append((cls, attributes))
    return form


def _note_members(values: Iterable[Any]) -> None:
    """Record the values that are members of enums for :func:`with_objects`."""
    if (objects := _OBJECTS.get()) is not None:
        objects.members.update({id(it): it for it in values if isinstance(it, Enum)})


def _tagged(name: str, value: Any) -> dict[str, Any]:
    return {TAG: name, "value": _to_json(value, is_exact=True)}


def _sent_name(cls: type) -> str:
    """Return the name of a class, and record that this process has sent it."""
    name = name_of(cls)
    _SENT[name] = cls
    if (objects := _OBJECTS.get()) is not None:
        objects.classes.add(cls)
    return name


def _class_in(module: ModuleType | None, path: str) -> type | None:
    found: Any = module
    for part in path.split("."):
        found = getattr(found, "__dict__", {}).get(part)  # `getattr` could import a module.
    return found if isinstance(found, type) else None


def _module(name: str) -> ModuleType | None:
    return sys.modules.get("__main__" if name == module_name("__main__") else name)


def _attributes_of(value: Any) -> dict[str, Any]:
    """Return the fields of a dataclass, and the attributes that its ``__post_init__`` has added."""
    own = getattr(value, "__dict__", {}).items()
    added = {name: item for name, item in own if not isinstance(getattr(type(value), name, None), cached_property)}
    added.pop("__orig_class__", None)
    return {**added, **{field.name: getattr(value, field.name) for field in dataclasses.fields(value)}}


def model_parts(parts: Any) -> tuple[str, Any, list[Any]]:
    """Return the class name and the state of a model, and the set fields that travel beside its JSON text."""
    if not isinstance(parts, dict):
        name, state = parts
        return name, state, []
    # The dictionary is `{name: None, text: set_fields}`; see `_model_to_json`.
    # The key whose value is `None` sorts first, and that key is the name.
    name, text = sorted(parts, key=lambda key: parts[key] is not None)
    return name, text, parts[text]


def _datetime_text(moment: datetime | time) -> str:
    """Return a date or a time of day, with the name of its zone in brackets (RFC 9557)."""
    if isinstance(moment, datetime) and type(moment) is not datetime:
        # Checks that a subclass loses nothing. It compares without the zone, because Python considers a time in an hour
        # that the clocks repeat unequal to every time of another zone.
        local = moment.replace(tzinfo=None)
        _check_same(local, datetime.combine(datetime.date(local), datetime.time(local)))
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
    _check_same(span, plain)
    return [plain.days, plain.seconds, plain.microseconds]


def _check_same(value: object, plain: object) -> None:
    """Refuse a value of a subclass that its base cannot hold, such as ``pandas.NaT`` or one with nanoseconds."""
    if value != plain:
        raise TypeError(
            f"{value!r} of the type `{name_of(type(value))}` would arrive as {plain!r}; "
            "convert it, or see tenure.register_type"
        )


def _base64(data: bytes | bytearray) -> str:
    return base64.b64encode(data).decode()


SCALARS = (str, int, float, bool, type(None))

_BY_CLASS: dict[type, _Codec] = {
    datetime: _Codec("datetime", _datetime_text, _parse_datetime),
    date: _Codec("date", date.isoformat, date.fromisoformat),
    time: _Codec("time", _datetime_text, _parse_time),
    timedelta: _Codec("timedelta", _timedelta_parts, lambda it: timedelta(*it)),
    Decimal: _Codec("decimal", Decimal.__str__, Decimal),
    UUID: _Codec("uuid", UUID.__str__, UUID),
    bytes: _Codec("bytes", _base64, base64.b64decode),
    bytearray: _Codec("bytearray", _base64, lambda text: bytearray(base64.b64decode(text))),
    set: _Codec("set", list, lambda members: stable(set(members))),
    frozenset: _Codec("frozenset", list, lambda members: stable(frozenset(members))),
    # These names have a prefix, because applications may have registered the plain names themselves.
    Path: _Codec("tenure:path", str, Path),
    PurePosixPath: _Codec("tenure:posix-path", str, PurePosixPath),
    PureWindowsPath: _Codec("tenure:windows-path", str, PureWindowsPath),
}
_BY_NAME = {known.name: known for known in _BY_CLASS.values()}

#: The tags that do not belong to a single class. ``call`` is the tag for the arguments of a task.
_RESERVED = {"tuple", "namedtuple", "dict", "dataclass", "enum", "tenure:model", "tenure:model-fields", "call"}
_RESERVED |= {*arrays.DECODERS, *frames.DECODERS}

#: The collection that receives the objects which are being encoded.
_OBJECTS: ContextVar[Objects | None] = ContextVar("tenure_objects", default=None)

#: The classes that this process has sent. A class that is defined inside a function cannot be found in its module, so
#: it is looked up here.
_SENT: WeakValueDictionary[str, type] = WeakValueDictionary()
