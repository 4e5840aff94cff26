"""Encodes arguments, results, checkpoints and the values of steps as JSON. :mod:`.decoding` converts it back.

A value that JSON would not change, such as a number, a list or a dictionary with string keys, stays *plain*. Any other
value becomes a *form*, which names its type: ``date(2026, 1, 2)`` is ``{"$tenure": "date", "value": "2026-01-02"}``.

The receiver may run another version of the application. So the members of enums and the fields of dataclasses, named
tuples and *models* (the classes of pydantic) are sent by name, and never by number or position.
"""

from __future__ import annotations

import dataclasses
import json
from collections import deque
from collections.abc import Iterable, Mapping
from enum import Enum, Flag
from typing import Any

from .._base.text import json_text
from . import arrays, frames, models
from .codecs import (
    PLAIN,
    SCALARS,
    TEXT,
    Codec,
    as_builtin,
    attributes_in,
    check_same,
    codec_of,
    decoder_of,
    is_named_tuple,
)
from .instances import Members, layout_of
from .names import name_of, sent_name

#: The key that marks a form.
TAG = "$tenure"


def dumps(value: Any) -> str:
    """Return the JSON text of a value, which is the same in every process. Raises :class:`TypeError` if it has none."""
    return json_text(to_json(value))


def to_json(value: Any) -> Any:
    """Return a value as JSON data, which may share plain parts with it. Raises :class:`TypeError` if it has none."""
    return value if type(value) in PLAIN else _ENCODER.encode(value)


class Encoder:
    """Converts values to JSON data."""

    def encode(self, value: Any) -> Any:
        try:
            return self.value(value)
        except RecursionError:
            raise TypeError("the value contains itself, or is nested too deeply") from None

    def value(self, value: Any) -> Any:
        cls = type(value)
        if cls in PLAIN:
            return value
        if cls is list:
            return value if PLAIN.issuperset(map(type, value)) else [self.value(item) for item in value]
        if cls is dict:
            return self.dictionary(value)
        if cls is tuple:
            return self.tuple(value)
        codec = codec_of(cls)
        if codec and decoder_of(cls):
            return self.with_codec(codec, value)
        if isinstance(value, Enum):
            return self.member(value)
        if is_named_tuple(cls):
            return self.named_tuple(value)
        if dataclasses.is_dataclass(cls):
            try:
                return self.dataclass(value)
            except TypeError:
                if codec is None:
                    raise
        return self.with_codec(codec, value) if codec else self._other(value)

    def form(self, name: str, value: Any) -> Any:
        return {TAG: name, "value": self.value(value)}

    def tuple(self, value: Any) -> Any:
        return self.form("tuple", [*value])

    def dictionary(self, value: dict[Any, Any]) -> Any:
        if not TEXT.issuperset(map(type, value)):
            # A subclass of `str` counts as a string here, too, unless it has a form.
            keys = [self.value(key) for key in value]
            if not all(isinstance(key, str) for key in keys):
                return {TAG: "dict", "value": [[key, self.value(item)] for key, item in zip(keys, value.values())]}
            value = dict(zip(keys, value.values()))
        if TAG in value:  # A plain object could be mistaken for a form.
            return self.form("dict", [[*item] for item in value.items()])
        if PLAIN.issuperset(map(type, value.values())):
            return value
        return {key: self.value(item) for key, item in value.items()}

    def with_codec(self, codec: Codec, value: Any) -> Any:
        form = self.form(codec.name, codec.encode(value))
        if codec.name in ("set", "frozenset"):  # The order of a set differs between processes.
            form["value"].sort(key=json.dumps)
        return form

    def member(self, member: Enum) -> Any:
        """Return the form of a member: its name, or for a flag the names of its parts and the number of other bits."""
        cls = type(member)
        if isinstance(member, Flag):
            names, rest = [], member.value
            # The narrowest members come first, so that an alias or a combination of others is left out.
            for it in sorted(cls.__members__.values(), key=lambda it: (bin(it.value).count("1"), it.name)):
                if it.value & member.value == it.value and it.value & rest:
                    names.append(str(it.name))
                    rest &= ~it.value
            return self.form("tenure:member", [sent_name(cls), sorted(names) + ([rest] if rest else [])])
        if cls.__members__.get(member.name) is not member:  # The enum has made it up in `_missing_`.
            return self.form("enum", [sent_name(cls), member.value])
        return {TAG: "tenure:member", "value": [sent_name(cls), member.name]}

    def named_tuple(self, value: Any) -> Any:
        if attributes_in(value):
            raise TypeError(f"a `{type(value).__name__}` would lose its attributes; see tenure.register_type")
        return self.form("tenure:named-tuple", [sent_name(type(value)), self.fields(type(value), value._asdict())])

    def dataclass(self, value: Any) -> Any:
        cls = type(value)
        if isinstance(value, (BaseException, dict, list)):
            raise TypeError(f"the dataclass `{name_of(cls)}` derives from a built-in class; see tenure.register_type")
        fields, added = attributes_of(value)
        # The other attributes are kept apart, so that the receiver can tell them from fields that its class lacks.
        return self.form("tenure:dataclass", [sent_name(cls), self.fields(cls, fields), *([added] if added else ())])

    def model(self, model: Any) -> Any:
        """Return the form of a model, in the first of the three encodings in :mod:`.models` that works."""
        name, state = sent_name(type(model)), models.state_of(model)
        state["fields"] = self.fields(type(model), state["fields"])
        try:
            return self.form("tenure:model", [name, state])
        except TypeError:  # A field has a type that only pydantic knows, such as a URL.
            pass
        try:
            state, texts = models.split_state(type(model), state, self.value)
            form = self.form("tenure:model-fields", [name, state, texts])
            in_text = [getattr(model, field) for field in texts]
        except TypeError:
            if (text := models.json_of(model)) is None:
                raise
            # This form iterates as the name and the text, with or without the set fields.
            set_fields = models.set_fields_of(model)
            form = self.form("tenure:model", {name: None, text: set_fields} if set_fields else [name, text])
            in_text = [model]
        if cls := _class_without_names(in_text):
            raise TypeError(
                f"`{type(model).__name__}` holds a `{cls.__name__}` with a type that only pydantic can encode, "
                "so it would lose its names; see tenure.register_type"
            )
        return form

    def fields(self, cls: type, fields: dict[str, Any]) -> dict[str, Any]:
        """Return the fields to send. Raises :class:`TypeError` if a receiver with the same class would change one."""
        return layout_of(cls).sent(fields)

    def _other(self, value: Any) -> Any:
        """Return the JSON of a subclass of a built-in class, a number of numpy, a model, an array and the like."""
        if isinstance(plain := as_builtin(value), SCALARS):
            return plain
        if isinstance(value, (list, tuple, dict)):
            base = (
                dict(value.items()) if isinstance(value, dict) else [*value] if isinstance(value, list) else (*value,)
            )
            check_same(value, base)
            return self.value(base)
        if models.is_model(type(value)):
            return self.model(value)
        if isinstance(value, Members):
            return self.form("tenure:members", value.value)
        # `form_of` returns the tag and the parts of an array or a table, and `None` for any other value.
        if form := arrays.form_of(value) or frames.form_of(value):
            return self.form(*form)
        name = name_of(type(value))
        raise TypeError(f"a value of the type `{name}` is not JSON serializable; see tenure.register_type")


def attributes_of(value: Any) -> tuple[dict[str, Any], dict[str, Any]]:
    """Return the fields of a dataclass, and its other attributes, such as those from ``__post_init__``."""
    cls: Any = type(value)
    fields = {name: getattr(value, name) for name in layout_of(cls).shapes}
    has_others = not getattr(value, "__dict__", {}).keys() <= fields.keys()
    return fields, {name: it for name, it in attributes_in(value).items() if name not in fields} if has_others else {}


def _class_without_names(value: Any) -> type | None:
    """Return the class of a named tuple or a numbered enum in a value. pydantic's JSON has no names for these."""
    cls = type(value)
    if is_named_tuple(cls) or (isinstance(value, Enum) and isinstance(value.value, int)):
        return cls
    parts: Iterable[Any] = ()
    if isinstance(value, (list, tuple, set, frozenset, deque)):
        parts = value
    elif isinstance(value, Mapping):
        parts = (*value, *value.values())
    elif models.is_model(cls):
        parts = models.fields_of(value).values()
    elif dataclasses.is_dataclass(cls):
        parts = attributes_of(value)[0].values()
    return next(filter(None, map(_class_without_names, parts)), None)


_ENCODER = Encoder()
