"""Turns JSON back into the Python values that :mod:`.values` has encoded.

JSON has no tuples, enums or dataclasses, so such a value travels as a *form*: an object with the two keys ``TAG``,
which names the type, and ``value``. For example, an ``Order(id=7)`` from the module ``shop`` arrives as::

    {"$tenure": "dataclass", "value": ["shop:Order", {"id": 7}]}

``from_json`` is the entry point. ``_Decoder.value`` walks through the JSON, and passes each form that names a class to
its method in ``_OF_CLASSES``. That method looks up the class (``_class``), decodes the attributes (``_fields``), and
builds the instance. The constructor of a dataclass does not run again. A *model* is a class of pydantic.

A model arrives in one of three ways: with the encoded values of its fields, as a string with pydantic's own JSON (both
go to ``model``), or with a mixture of the two (``split_model``). Its *set* fields are the fields that the application
has given explicitly, as opposed to those that have their defaults.

A task may wait during a deployment, so this process may have another version of ``Order`` than the sender. The class
may have moved, or its fields may differ. Fields that the sender lacks get their defaults. For the other differences,
the decoder has two sources of information:

* A ``Shape`` is a parsed annotation of this process. Its classes are the candidates for a class that has moved.
* The sender's ``Claims`` list the values that did not match its own annotations. Any other mismatch that is found here
  proves that the code has changed, and was not merely annotated imprecisely.

Differences that are tolerated are collected as warnings in ``remarks``, and logged at the end.

Data from the network never causes the import of a module that it names, or a call of a function that it names. It can
only name a registered type, or a dataclass, enum, named tuple or pydantic model of a module that is imported already.
An array or a table imports numpy or pandas.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Container
from enum import Enum
from typing import Any

from . import arrays, frames, models
from .claims import Claims
from .classes import successor
from .hints import with_mapping_classes
from .instances import layout_of
from .remarks import Remarks, log
from .shapes import ANY, Shape
from .values import TAG, decoder_named, exact_class, find_class, is_named_tuple, model_parts


def from_json(
    data: Any, text: bytes, shape: Shape = ANY, *, is_input: bool = False, claims: Claims | None = None
) -> Any:
    """Return the value of JSON data that was parsed from this text. Raises :class:`ValueError` if it is invalid.

    ``shape`` only supplies the classes that have moved. Only the input of a task has ``claims``, and only an input is
    refused for having an unknown field.
    """
    # Without the tag, the data contains no form, so it needs no decoding.
    if _TAG not in text:
        return data
    decoder = _Decoder(is_input, claims)
    try:
        value = decoder.value(data, shape)
    except ValueError:
        raise
    except Exception as error:
        raise ValueError(f"{type(error).__name__}: {error}") from error
    log(decoder.remarks)
    return value


def is_object(data: Any) -> bool:
    """Return true if JSON data stands for a plain dictionary."""
    return isinstance(data, dict) and data.keys() != {TAG, "value"}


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

    def __init__(self, is_input: bool, claims: Claims | None) -> None:
        self.remarks: Remarks = []
        self._is_input, self._claims = is_input, claims

    def value(self, data: Any, shape: Shape) -> Any:
        if type(data) is not dict:
            return [self.value(item, shape) for item in data] if type(data) is list else data
        if data.keys() != {TAG, "value"}:
            return {key: self.value(item, shape) for key, item in data.items()}
        name = data[TAG]
        if name in _OF_CLASSES:
            return _OF_CLASSES[name](self, data["value"], shape)
        decode = decoder_named(name) or _BUILT_IN.get(name)
        if decode is None:
            raise ValueError(f"the type `{name}` is not registered in this process; see tenure.register_type")
        return decode(self.value(data["value"], shape))

    def dataclass(self, parts: Any, shape: Shape) -> Any:
        name, data = parts
        cls, sent = self._class(name, shape, dataclasses.is_dataclass), entries_of(data)
        for attribute in sent:
            if attribute.startswith("__"):
                raise ValueError(f"`{attribute}` is not a field of `{name}`")
        # In a dataclass of pydantic, a renamed field may have its old name as an alias.
        if hasattr(cls, "__pydantic_fields__"):
            local_name = models.field_names(cls, [*sent])
            sent = {local_name[attribute]: item for attribute, item in sent.items()}
        attributes = self._fields(cls, sent, given=sent, parsed={})

        # Fill in the fields that the sender lacks. If pydantic declares a field, it also supplies the default.
        for field in dataclasses.fields(cls):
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

        # Build the instance without its constructor. This works for frozen classes, too.
        value = object.__new__(cls)
        for attribute, item in attributes.items():
            object.__setattr__(value, attribute, item)
        return value

    def enum(self, parts: Any, shape: Shape) -> Any:
        name, value = parts
        return self._class(name, shape, lambda cls: issubclass(cls, Enum))(self.value(value, ANY))

    def named_tuple(self, parts: Any, shape: Shape) -> Any:
        name, items = parts
        cls = self._class(name, shape, is_named_tuple)
        return cls(*self.value(items, shape))

    def model(self, parts: Any, shape: Shape) -> Any:
        """Decode a model. Its ``state`` is either a string with pydantic's own JSON, or a dictionary of its parts."""
        name, state, set_fields = model_parts(parts)
        try:
            cls = self._class(name, shape, models.is_model)
        except ValueError:
            if isinstance(state, str):
                raise
            cls = self._class(name.partition("[")[0], shape, models.is_model)  # `Page[int]` may be in no module.

        if not isinstance(state, str):
            return self._model(cls, state, {})
        # pydantic silently drops the fields that this process's class lacks, so warn about each of them.
        model = models.parsed(cls, state, set_fields)
        for owner, field in models.ignored_fields(model, state):
            self.remarks.append(f"`{owner}` has no field `{field}`, so its value is dropped")
        return model

    def split_model(self, parts: Any, shape: Shape) -> Any:
        """Decode a pydantic model of which some fields were sent as pydantic's own JSON, in ``texts``."""
        name, state, texts = parts
        return self._model(self._class(name, shape, models.is_model), state, texts)

    def _model(self, cls: Any, state: dict[str, Any], texts: dict[str, str]) -> Any:
        """Build a model from its parts.

        ``state`` has the encoded fields, the names of the fields that were set explicitly, and the private attributes.
        ``texts`` has further fields, each as a string with pydantic's own JSON.
        """
        data = entries_of(state["fields"])
        # Translate each sent name into this class's name for the field, which may have been renamed.
        local_name = models.field_names(cls, [*data, *texts])
        texts = {local_name[name]: text for name, text in texts.items()}
        given = {local_name.get(name, name) for name in state["set"]}
        # The fields in `texts` need only their names in `sent`, because pydantic decodes their values.
        sent = {**{local_name[name]: item for name, item in data.items()}, **dict.fromkeys(texts)}
        fields = self._fields(cls, sent, given, models.parsed_fields(cls, texts))
        dropped = sent.keys() - fields
        return models.restored(cls, fields, given - dropped, self.value(state["private"], ANY))

    def _fields(self, cls: type, sent: dict[str, Any], given: Container[str], parsed: dict[str, Any]) -> dict[str, Any]:
        """Return the attributes of an instance. A dropped attribute is not decoded, since its class may be gone.

        ``sent`` has the JSON of each attribute, and ``given`` the names that the sender has set explicitly. ``parsed``
        has the values that pydantic has decoded already.
        """
        layout, fields, claims = layout_of(cls), {}, self._claims
        # `shapes` has the parsed annotation of each field that the class has in this process.
        shapes = layout.shapes
        for name, data in sent.items():
            # An unknown field is an error only in the input of a task, and only if the sender has set it explicitly.
            may_refuse = self._is_input and name in given
            # For an attribute that is not a field here, `keeps` decides whether to keep, drop or refuse it.
            if name in shapes or layout.keeps(name, claims, self.remarks, may_refuse=may_refuse):
                fields[name] = parsed[name] if name in parsed else self.value(data, shapes.get(name, ANY))

        # Compare each field with its annotation in this process, which may differ from the sender's. First, plain
        # dictionaries get their annotated classes back, such as `Counter`. The types in `unchanged` need no check. Any
        # other value goes to `revised`, which converts or refuses it only if the claims prove a change of the code.
        for name, value in with_mapping_classes(cls, fields).items():
            if name in shapes and type(value) not in shapes[name].unchanged:
                fields[name] = layout.revised(name, value, claims, self.remarks)
        return fields

    def _class(self, name: str, shape: Shape, is_wanted: Callable[[type], bool]) -> Any:
        """Return the class with a name such as ``shop:Order``. If it has moved, look among the classes of ``shape``."""
        module, _, path = name.partition(":")
        # `find_class` also accepts a module that the sender calls `jobs` and this process `app.jobs`, or the reverse.
        found = exact_class(name) or find_class(name)
        if found is None and self._may_replace(name) and (found := successor(name, shape.classes)):
            self.remarks.append(f"`{path}` is not in `{module}`, so the class in `{found.__module__}` takes its place")
        if found is None:
            raise ValueError(f"this process has not imported the class `{path}` from the module `{module}`")
        if not is_wanted(found):
            raise ValueError(f"the sender's `{path}` from the module `{module}` is another kind of class")
        return found

    def _may_replace(self, name: str) -> bool:
        """Return true if a class that has moved may stand in for this missing one.

        For an input, the sender's claims must show that it had no second class with the same qualified name.
        """
        return not self._is_input or (self._claims is not None and name not in self._claims.get("namesakes", ()))


def _tuple(items: list[Any]) -> tuple[Any, ...]:
    if not isinstance(items, list):  # An empty numpy array could have very many rows to iterate over.
        raise ValueError("the value of a tuple must be a list")
    return tuple(items)


_TAG = TAG.encode()

#: The forms that name a class of the application.
_OF_CLASSES: dict[str, Callable[[_Decoder, Any, Shape], Any]] = {
    "namedtuple": _Decoder.named_tuple,
    "dataclass": _Decoder.dataclass,
    "enum": _Decoder.enum,
    "tenure:model": _Decoder.model,
    "tenure:model-fields": _Decoder.split_model,
}

_BUILT_IN: dict[str, Callable[[Any], Any]] = {"tuple": _tuple, "dict": dict, **arrays.DECODERS, **frames.DECODERS}
