"""The fields of dataclasses and models, compared with the annotations of their classes in this process.

An object travels as its attributes, and no constructor or validator runs again. Suppose that a task with an ``Order``
as its argument waits during a deployment. The receiver's class ``Order`` may then lack one of the attributes, or give
it another type. To tell that from an annotation that was always imprecise, the sender compares the object with its own
class, and sends the mismatches along as *claims* (see :mod:`.claims`). The sender calls ``Layout.claim``, and the
receiver calls ``Layout.keeps`` and ``Layout.revised``.

A field is converted only if the claims prove that the code has changed. Otherwise it keeps the value that the
application has put there, whatever the annotation says.

For example, the claims ``{"attributes": ["Order.note"], "unchecked": {"Order.total": MISMATCH}}`` say that the
application has added an attribute ``note`` that is no field, and that ``total`` did not fit even the sender's
annotation. The receiver leaves such a ``total`` as it is. A field that the claims do not list has fitted at the sender,
so the receiver converts or refuses it if it does not fit there.

A *model* is a class of pydantic. A ``Shape`` is a parsed annotation, which can restore a value to the annotated type. A
*misfit* is a value that its annotation does not describe. Warnings for the log are collected in ``remarks``. ``PLAIN``
is the set of the scalar types that JSON has, such as ``int`` and ``str``.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Iterator, Mapping
from contextlib import suppress
from enum import Enum
from functools import cached_property, lru_cache
from typing import Any

from . import models
from .claims import MISMATCH, Claims, has_matched, text_of
from .hints import fields_of
from .losses import PLAIN
from .positions import AnnotatedValue
from .remarks import Remarks
from .sets import plain_type
from .shapes import Notes, Reader, Shape
from .values import Objects, is_named_tuple, parts_of


class Layout:
    """The fields of a dataclass or a model, with the shapes of their annotations."""

    def __init__(self, cls: Any) -> None:
        self._cls, self._is_model = cls, models.is_model(cls)
        if self._is_model:
            fields, config = cls.model_fields, cls.model_config
            hints: dict[str, tuple[Any, Any]] = {name: (field.annotation, {}) for name, field in fields.items()}
        else:
            fields, hints = {field.name: field for field in dataclasses.fields(cls)}, fields_of(cls)
            config = _config_of_dataclass(cls)
        self.shapes: dict[str, Shape] = {}
        #: The annotations as strings, and the fields for which this process cannot resolve them.
        self._texts: dict[str, str] = {}
        self._unresolved: set[str] = set()
        for name in fields:
            (annotation, scope), reader = hints.get(name, (Any, {})), Reader()
            self.shapes[name], self._texts[name] = reader.shape_of(annotation, scope), text_of(annotation)
            if reader.unresolved:
                self._unresolved.add(name)
        self._defaults = {name: field.default for name, field in fields.items()}
        #: The treatment of unknown fields, in pydantic's terms: "allow", "ignore" or "forbid".
        self._extra = config.get("extra") or "ignore"
        #: True if pydantic stores the value of an enum member in a field, such as ``1``, instead of ``Color.RED``.
        self._stores_enum_values = bool(config.get("use_enum_values"))

    def keeps(self, name: str, claims: Claims | None, remarks: Remarks, *, may_refuse: bool) -> bool:
        """Return true if a received object keeps an attribute that is no field of this class.

        With ``may_refuse``, raises :class:`ValueError` if the sender's class has this field, and this one forbids it.
        """
        if self._extra == "allow":
            return True
        text = f"`{self._cls.__name__}` has no field `{name}`"

        # The instances of a dataclass without slots have a `__dict__`, and so can take further attributes.
        can_store = not self._is_model and bool(self._cls.__dictoffset__)
        # The attribute is either a field of the sender's class, or the application has added it to this one instance.
        # The claims list the added ones. Without claims, the guess is that it was added if the class allows that.
        was_added = can_store if claims is None else self._claim_key(name) in claims.get("attributes", ())

        if may_refuse and self._extra == "forbid" and not was_added:
            raise ValueError(text)
        if not (was_added and can_store):
            remarks.append(f"{text}, so its value is dropped")
            return False
        # The guess may be wrong, unless the name is private.
        if claims is None and not name.startswith("_"):
            remarks.append(f"{text}, so its value becomes a plain attribute")
        return True

    def revised(self, name: str, value: Any, claims: Claims | None, remarks: Remarks) -> Any:
        """Return the value to store in a field of a received object.

        A value that has the annotated type is returned as it is. Any other value is converted if the claims prove that
        the code has changed, and :class:`ValueError` is raised if that is impossible. Without this proof, or if the
        mismatch is a :class:`_Doubt`, the value stays as it was sent, with a warning.
        """
        # If the field has matched the sender's annotation, a mismatch here proves that the code has changed.
        matched_at_sender = has_matched(claims, self._claim_key(name), self._texts[name])
        try:
            annotated = self._annotated(name, value)
        except ValueError as error:
            if matched_at_sender and not isinstance(error, _Doubt):
                raise ValueError(f"{self._misfit(name)}: {error}") from None
            remarks.append(f"{self._misfit(name)}: {error}; correct one of them")
            return value
        # A converted value is used only if the code has provably changed.
        if annotated is value or matched_at_sender:
            return annotated
        remarks.append(f"{self._misfit(name)}, and keeps the type that was sent")
        return value

    def claim(self, attributes: Mapping[str, Any], claims: Claims, objects: Objects) -> None:
        """Add the attributes of an instance that do not match this class to the claims of a call."""
        for name, value in attributes.items():
            if name not in self.shapes:
                # The attribute is no field, so the application has added it to this instance.
                if self._extra != "allow":
                    claims["attributes"] = sorted({*claims.get("attributes", ()), self._claim_key(name)})
            elif type(value) not in self.shapes[name].unchanged and not self._is_as_annotated(name, value):
                # The value does not fit its annotation. `unchanged` is only a shortcut: the types that always fit.
                claims.setdefault("unchecked", {})[self._claim_key(name)] = MISMATCH
            elif name in self._unresolved:
                # The field could not be checked, but the receiver can compare the annotation's text with its own.
                claims.setdefault("unchecked", {}).setdefault(self._claim_key(name), self._texts[name])
            if self._stores_enum_values and name in self.shapes:
                # `objects` collects the objects that the encoder has met, and the names of the enum members among them
                # go into the claims. This model stores only the members' numbers, so the members are added here. The
                # receiver then notices if its enum has other numbers.
                objects.add([*self._members_in(name, value)])

    def positional_fields(self, instance: Any) -> Iterator[AnnotatedValue]:
        """Yield the fields of an instance whose annotations name an enum or a named tuple.

        Such values are sent by number or by position, so they change their meaning unnoticed if a deployment annotates
        the field with another class. :mod:`.positions` checks these fields for that.
        """
        for name, classes in self._enums_and_named_tuples.items():
            value = getattr(instance, name, None)
            members = [*self._members_in(name, value)] if self._stores_enum_values else []
            yield AnnotatedValue(self._claim_key(name), classes, [value, members])

    @cached_property
    def _enums_and_named_tuples(self) -> dict[str, list[type]]:
        """The enums and named tuples in the annotation of each field that has any."""
        return {
            name: classes
            for name, shape in self.shapes.items()
            if (classes := [cls for cls in shape.classes if issubclass(cls, Enum) or is_named_tuple(cls)])
        }

    def _members_in(self, name: str, value: Any) -> Iterator[Enum]:
        """Yield the enum members for which the numbers in a field may stand, such as ``Color.RED`` for ``1``."""
        for cls in self.shapes[name].classes:
            if not issubclass(cls, Enum):
                continue
            for part in parts_of(value):
                with suppress(ValueError):  # The enum has no member with this number.
                    yield from [cls(part)] if type(part) is int else ()

    def _claim_key(self, name: str) -> str:
        """Return the name of a field in the claims, such as ``Order.total``."""
        # `Page[int]` becomes `Page`, because the receiver may have only the generic model.
        return f"{self._cls.__qualname__.partition('[')[0]}.{name}"

    def _is_as_annotated(self, name: str, value: Any) -> bool:
        try:
            return self._annotated(name, value) is value
        except (ValueError, RecursionError):
            return False

    def _misfit(self, name: str) -> str:
        return f"the field `{name}` of `{self._cls.__name__}` does not fit its annotation"

    def _annotated(self, name: str, value: Any) -> Any:
        """Return a field with its annotated type, which is the same object if it has that already."""
        default = self._defaults[name]
        if type(value) is type(default) and type(value) in PLAIN and value == default:
            return value  # Older code writes `day: date = None`.
        # ``restore`` converts the value, and records in ``notes`` how well it has matched the annotation. A misfit is
        # *doubtful* if it can also arise when both sides have the same code.
        notes = Notes(has_enum_values=self._stores_enum_values, converts_set_items=True)
        restored = self.shapes[name].restore(value, notes)
        if notes.misfit and notes.is_doubtful and self._is_model:
            restored = self._validated(name, value, notes.mismatched_part)
        elif notes.misfit:
            raise (_Doubt if notes.is_doubtful else ValueError)(notes.misfit)
        # `distance` measures how far the value was from its annotation. It is zero if every part had the exact type.
        return value if not notes.distance or _is_same(restored, value) else restored

    def _validated(self, name: str, value: Any, mismatched_part: Any) -> Any:
        """Return a field with a type that only pydantic knows, such as ``EmailStr``."""
        try:
            return models.validated_field(self._cls, name, value)
        except ValueError as error:
            if type(mismatched_part) in PLAIN:
                raise ValueError(str(error)) from None
            # The object may have matched at the sender: an instance of a subclass arrives as an instance of its base
            # class if only the base has an encoding, for example from `register_type`.
            raise _Doubt(str(error)) from None


class _Doubt(ValueError):
    """A mismatch that can also arise when both sides have the same version of the code."""


@lru_cache(maxsize=1024)
def layout_of(cls: type) -> Layout:
    """Return the layout of a dataclass or a model."""
    return Layout(cls)


def annotated_classes(cls: type) -> list[type]:
    """Return the classes that the fields of a dataclass or a model name. Any other class has none."""
    shapes = layout_of(cls).shapes.values() if dataclasses.is_dataclass(cls) or models.is_model(cls) else ()
    return [it for shape in shapes for it in shape.classes]


def positional_fields_in(value: Any) -> Iterator[AnnotatedValue]:
    """Yield the fields that :meth:`Layout.positional_fields` selects, for all dataclasses and models in a value."""
    for part in parts_of(value):
        cls: Any = type(part)
        if cls not in PLAIN and (models.is_model(cls) or dataclasses.is_dataclass(cls)):
            yield from layout_of(cls).positional_fields(part)


def _config_of_dataclass(cls: Any) -> Any:
    """Return the settings of a dataclass, as a pydantic configuration."""
    if hasattr(cls, "__pydantic_config__"):
        return cls.__pydantic_config__
    # A dataclass of pydantic has pydantic's defaults. A dataclass of the standard library accepts no unknown fields.
    is_from_pydantic = hasattr(cls, "__pydantic_validator__")
    return {} if is_from_pydantic else {"extra": "forbid"}


def _is_same(restored: Any, value: Any) -> bool:
    """Return true if a value and all its parts have kept their types."""
    if restored is value:
        return True
    if plain_type(restored) is not plain_type(value):
        return False
    if isinstance(value, Mapping):  # Compare the keys, and then the values.
        return all(map(_is_same, restored, value)) and all(map(_is_same, restored.values(), value.values()))
    if isinstance(value, (list, tuple)):
        return all(map(_is_same, restored, value))
    # A new set counts as changed, because equal sets can have items of other types, as in `{1} == {1.0}`. The result
    # of `==` is compared with `True`, because an array returns no boolean.
    return (restored == value) is True and not isinstance(value, (set, frozenset))
