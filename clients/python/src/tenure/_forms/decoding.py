"""Turns JSON back into the Python values that :mod:`.values` has encoded.

A *form* is an object with the two keys ``TAG``, which names a type, and ``value``. For example, an ``Order(id=7)`` from
the module ``shop`` arrives as ``{"$tenure": "tenure:dataclass", "value": ["shop:Order", {"id": 7}]}``.

This process may have another version of ``Order`` than the sender. A field that the sender lacks gets its default. A
class, a member or a field that this process lacks makes the value invalid.

Data from the network never causes the import of a module that it names, or a call of a function that it names. It can
only name a registered type, or a dataclass, enum, named tuple or pydantic model of a module that is imported already.
An array or a table imports numpy or pandas.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable
from enum import Enum, Flag
from functools import reduce
from operator import or_
from typing import Any

from . import arrays, frames, models
from .codecs import PLAIN, decoder_named, is_named_tuple
from .instances import Layout, layout_of
from .names import exact_class, find_class
from .released.attributes import Added, was_added
from .values import TAG


def from_json(data: Any, text: bytes, added: Added = None) -> Any:
    """Return the value of JSON data that was parsed from this text. Raises :class:`ValueError` if it is invalid."""
    # Without the tag, the data contains no form, so it needs no decoding.
    if _TAG not in text:
        return data
    try:
        return _Decoder(added).value(data)
    except ValueError:
        raise
    except Exception as error:
        raise ValueError(f"{type(error).__name__}: {error}") from error


def is_object(data: Any) -> bool:
    """Return true if JSON data stands for a plain dictionary."""
    return isinstance(data, dict) and data.keys() != _FORM


def entries_of(data: Any) -> Any:
    """Return the entries of the form of a dictionary with string keys, without decoding its values."""
    if is_object(data):
        return data
    try:
        if data[TAG] == "dict":
            return dict(data["value"])
    except (TypeError, ValueError):
        pass
    raise ValueError(f"found `{type(data).__name__}` in place of an object")


class _Decoder:
    """Decodes one value."""

    def __init__(self, added: Added) -> None:
        self._added = added

    def value(self, data: Any) -> Any:
        if type(data) is not dict:
            if type(data) is not list or PLAIN.issuperset(map(type, data)):
                return data
            return [self.value(item) for item in data]
        if data.keys() != _FORM:
            return {key: self.value(item) for key, item in data.items()}
        name = data[TAG]
        if name in _OF_CLASSES:
            return _OF_CLASSES[name](self, data["value"])
        decode = decoder_named(name) or _BUILT_IN.get(name)
        if decode is None:
            raise ValueError(f"the type `{name}` is not registered in this process; see tenure.register_type")
        return decode(self.value(data["value"]))

    def field(self, layout: Layout, name: str, data: Any) -> Any:
        """Decode a field, and fit it to its annotation."""
        form = data[TAG] if type(data) is dict and data.keys() == _FORM else None
        value = self.value(data["value"] if form == "tenure:members" else data)
        # The releases up to 0.11.0 have written the form `enum` for a member, and never for its value.
        return layout.received(name, value, keeps_members=form in ("tenure:members", "enum"))

    def released_dataclass(self, parts: Any) -> Any:
        """Decode the form of the releases up to 0.11.0, which has the fields and the other attributes together."""
        name, data = parts
        cls, sent = _class(name, dataclasses.is_dataclass), entries_of(data)
        declared = layout_of(cls).shapes.keys()
        is_complete = declared <= {*_local_names(cls, sent).values()}
        added = {key: it for key, it in sent.items() if was_added(cls, key, self._added, is_complete)}
        return self.dataclass([name, {key: it for key, it in sent.items() if key not in added}, added])

    def dataclass(self, parts: Any) -> Any:
        name, data, added = parts if len(parts) == 3 else (*parts, {})
        cls = _class(name, dataclasses.is_dataclass)
        layout, fields, added = layout_of(cls), entries_of(data), entries_of(added)
        attributes = {}
        for key, local in _local_names(cls, {**fields, **added}).items():
            # The class here may have made a field of an added attribute.
            is_field = key in fields or local in layout.shapes
            item = fields[key] if key in fields else added[key]
            attributes[local] = self.field(layout, local, item) if is_field else self.value(item)

        # Fill in the fields that the sender lacks. If pydantic declares a field, it also supplies the default.
        for field in () if attributes.keys() >= layout.shapes.keys() else dataclasses.fields(cls):
            if field.name in attributes:
                continue
            if models.declares(cls, field.name):
                attributes[field.name] = models.default_of(cls, field.name, attributes)
            elif field.default is not dataclasses.MISSING:
                attributes[field.name] = field.default
            elif field.default_factory is not dataclasses.MISSING:
                attributes[field.name] = field.default_factory()
            else:
                raise ValueError(f"the field `{field.name}` of `{name}` is missing")
        return _with_attributes(object.__new__(cls), attributes)

    def member(self, parts: Any) -> Any:
        name, member = parts
        cls = _class(name, _is_enum)
        if isinstance(member, str):
            return _member(cls, member)
        if not issubclass(cls, Flag):
            raise ValueError(f"the sender's `{cls.__name__}` is another kind of class")
        named = reduce(or_, (_member(cls, part).value for part in member if not isinstance(part, int)), 0)
        # A number stands for the bits that belong to no member in the sender's value.
        value = reduce(or_, (part for part in member if isinstance(part, int)), named)
        if any(it.value & value == it.value and it.value & ~named for it in cls.__members__.values()):
            raise ValueError(f"`{cls.__name__}` has a member for a bit that has no name in the sender's code")
        return cls(value)

    def member_by_value(self, parts: Any) -> Any:
        name, value = parts
        return _class(name, _is_enum)(self.value(value))

    def named_tuple(self, parts: Any) -> Any:
        name, data = parts
        cls = _class(name, is_named_tuple)
        layout = layout_of(cls)
        fields = {key: self.field(layout, key, item) for key, item in entries_of(data).items()}
        fields = {**cls._field_defaults, **fields}
        if missing := [field for field in cls._fields if field not in fields]:
            raise ValueError(f"the field `{missing[0]}` of `{name}` is missing")
        # This bypasses the constructor of a subclass, which has already run at the sender.
        return tuple.__new__(cls, map(fields.get, cls._fields))

    def named_tuple_by_position(self, parts: Any) -> Any:
        name, items = parts
        return _class(name, is_named_tuple)(*self.value(items))

    def model(self, parts: Any) -> Any:
        """Decode a model. Its ``state`` is either a string with pydantic's own JSON, or a dictionary of its parts."""
        name, state, set_fields = models.parts_of(parts)
        if not isinstance(state, str):
            return self.split_model([name, state, {}])
        model = models.parsed(_class(name, models.is_model), state, set_fields)
        # pydantic silently drops the fields that this process's class lacks.
        for owner, field in models.ignored_fields(model, state):
            raise ValueError(f"`{owner}` has no field `{field}`")
        return model

    def split_model(self, parts: Any) -> Any:
        """Build a model from its parts.

        ``state`` has the encoded fields, the names of the fields that were set explicitly, and the private attributes.
        ``texts`` has further fields, each as a string with pydantic's own JSON.
        """
        name, state, texts = parts
        # `Page[int]` may be in no module.
        cls = _class(name if exact_class(name) or find_class(name) else name.partition("[")[0], models.is_model)
        data, layout = entries_of(state["fields"]), layout_of(cls)
        # Translate each sent name into this class's name for the field, which may have been renamed.
        local_name = models.field_names(cls, [*data, *texts])
        fields = {local_name[name]: self.field(layout, local_name[name], item) for name, item in data.items()}
        parsed = models.parsed_fields(cls, {local_name[name]: text for name, text in texts.items()})
        fields |= {name: layout.received(name, value) for name, value in parsed.items()}
        given = {local_name.get(name, name) for name in state["set"]}
        return models.restored(cls, fields, given, self.value(state["private"]))


def _class(name: str, is_wanted: Callable[[type], bool]) -> Any:
    """Return the class with a name such as ``shop:Order``."""
    module, _, path = name.partition(":")
    # `find_class` also accepts a module that the sender calls `jobs` and this process `app.jobs`, or the reverse.
    found = exact_class(name) or find_class(name)
    if found is None:
        raise ValueError(f"this process has not imported the class `{path}` from the module `{module}`")
    if not is_wanted(found):
        raise ValueError(f"the sender's `{path}` from the module `{module}` is another kind of class")
    return found


def _local_names(cls: type, sent: dict[str, Any]) -> dict[str, str]:
    """Return the name in a dataclass for each sent one. With pydantic, an old name may be the alias of a field."""
    return models.field_names(cls, [*sent]) if hasattr(cls, "__pydantic_fields__") else {key: key for key in sent}


def _is_enum(cls: type) -> bool:
    return issubclass(cls, Enum)


def _member(cls: Any, name: str) -> Any:
    if name not in cls.__members__:
        # The message does not name the member, because some clients may read failures but not inputs.
        raise ValueError(f"`{cls.__name__}` lacks a member of the sender's code")
    return cls[name]


def _with_attributes(value: Any, attributes: dict[str, Any]) -> Any:
    """Set the attributes of a dataclass, which may be frozen."""
    for name, item in attributes.items():
        if name.startswith("__"):
            raise ValueError(f"`{name}` is not a field of `{type(value).__name__}`")
        object.__setattr__(value, name, item)
    return value


def _tuple(items: list[Any]) -> tuple[Any, ...]:
    if not isinstance(items, list):  # An empty numpy array could have very many rows to iterate over.
        raise ValueError("the value of a tuple must be a list")
    return tuple(items)


_TAG = TAG.encode()
_FORM = {TAG, "value"}

#: The forms that hold a class of the application.
_OF_CLASSES: dict[str, Callable[[_Decoder, Any], Any]] = {
    "dataclass": _Decoder.released_dataclass,
    "enum": _Decoder.member_by_value,
    "namedtuple": _Decoder.named_tuple_by_position,
    "tenure:dataclass": _Decoder.dataclass,
    "tenure:guarded": _Decoder.value,
    "tenure:member": _Decoder.member,
    "tenure:model": _Decoder.model,
    "tenure:model-fields": _Decoder.split_model,
    "tenure:named-tuple": _Decoder.named_tuple,
}

_BUILT_IN: dict[str, Callable[[Any], Any]] = {"tuple": _tuple, "dict": dict, **arrays.DECODERS, **frames.DECODERS}
