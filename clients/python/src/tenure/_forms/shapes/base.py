"""The base class of shapes, and the shapes of ``None``, unions and recursive annotations.

A *shape* is a parsed annotation. It restores the types that a value loses as JSON: for example, the shape of
``tuple[int, date]`` turns a list with a number and a string back into a tuple with a date. The sender runs the same
pass before it encodes a value, to find out what the receiver could not restore.

A pass is one call of ``Shape.restore``, which collects its findings in ``Notes``. A *part* is the value or anything
nested in it. A *misfit* is a part of the wrong type, and a *loss* is a part whose type the receiver cannot restore.
For example, with the annotation ``list[int]``, the string in ``[1, "two"]`` is a misfit.

The *members* of a union are its alternatives, such as ``str`` and ``date`` in ``str | date``. ``PLAIN`` has the classes
of JSON's scalars, such as ``str`` and ``int``.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from enum import Enum
from functools import cached_property
from typing import Any

from ..losses import PLAIN, as_received, loss_in
from ..sets import plain_type


class Notes:
    """The mode and the findings of one pass over a value."""

    #: A description of the first part that does not match the annotation, and that part itself.
    misfit: str | None = None
    mismatched_part: Any = None
    #: True if the misfit can arise even if both sides run the same code. Normally, if a value fitted at the sender but
    #: not here, the annotation must have changed, and the receiver refuses the value. But an instance of a user's class
    #: may, for example, arrive as its base class, and such a doubtful misfit proves nothing.
    is_doubtful = False
    #: A description of the first part whose type the receiver cannot restore. Only a sender looks for it.
    loss: str | None = None
    #: True if the receiver would take the plain JSON for another member of a union, such as a date for a string in
    #: ``str | date``. The value must then be encoded together with its types. Only a sender looks for that.
    needs_type_tags = False
    #: True if an item of a set does not have exactly the annotated type. Only a sender looks for that.
    has_mistyped_set_items = False
    #: The number of parts that do not have exactly the annotated type. A union chooses the member with the lowest
    #: distance.
    distance = 0

    def __init__(
        self,
        *,
        is_sending: bool = False,
        converts: bool = True,
        has_enum_values: bool = False,
        converts_set_items: bool = False,
    ) -> None:
        #: True if the value has yet to become JSON.
        self.is_sending = is_sending
        #: False if plain JSON must not become a dataclass, a model, a set or a date. A decorator around the user's
        #: function may expect the plain JSON, and convert it itself.
        self.converts = converts
        #: True if the values of enums stand for the enums, as in a Pydantic model with ``use_enum_values``.
        self.has_enum_values = has_enum_values
        #: True if the items of a set are converted to the annotated type. A set is encoded together with the types of
        #: its items, so they normally stay as they arrive. They need converting if the annotation has changed since.
        self.converts_set_items = converts_set_items

    def fresh(self, *, is_sending: bool | None = None) -> Notes:
        """Return empty notes, by default with the same mode."""
        is_sending = self.is_sending if is_sending is None else is_sending
        return Notes(
            is_sending=is_sending,
            converts=self.converts,
            has_enum_values=self.has_enum_values,
            converts_set_items=self.converts_set_items,
        )

    def add(self, other: Notes) -> None:
        """Merge the findings for a part of the value into these."""
        if self.misfit is None:
            self.misfit, self.mismatched_part = other.misfit, other.mismatched_part
        self.is_doubtful |= other.is_doubtful
        self.loss = self.loss or other.loss
        self.needs_type_tags |= other.needs_type_tags
        self.has_mistyped_set_items |= other.has_mistyped_set_items
        self.distance += other.distance

    def reject(self, value: Any, name: str, *, is_doubtful: bool = False) -> Any:
        """Note that a value is not of the type with this name, and return it."""
        if self.misfit is None:
            self.misfit, self.mismatched_part = f"found `{plain_type(value).__name__}` in place of `{name}`", value
        self.is_doubtful |= is_doubtful
        return value


class Shape:
    """The shape of one annotation. This base class stands for a missing annotation, and accepts every value."""

    name = "Any"
    #: The classes whose instances :meth:`restore` would not change, so that callers can skip it.
    unchanged: frozenset[type] = PLAIN
    #: True if no JSON object can stand for a value of this shape.
    is_scalar = False

    @property
    def classes(self) -> Sequence[type]:
        """The classes that the annotation names, without those in the fields of dataclasses and models."""
        shapes = [self]
        # The list grows during the loop, until it has every nested shape once.
        for shape in shapes:
            shapes += [part for part in dict.fromkeys(shape.parts) if part not in shapes]
        return [cls for shape in shapes for cls in shape.own_classes]

    @property
    def parts(self) -> Sequence[Shape]:
        """The shapes of its members or items."""
        return ()

    @property
    def own_classes(self) -> Sequence[type]:
        """The classes that it names itself."""
        return ()

    def restore(self, value: Any, notes: Notes) -> Any:
        """Return a value with the annotated types, and leave the given one as it is.

        A part of the wrong type, such as a string for a number, is kept and recorded in ``notes``. Raises
        :class:`ValueError` for plain JSON that has the expected type but is invalid, such as a string that is not a
        date.
        """
        if notes.is_sending and (loss := loss_in(value)):
            notes.loss = notes.loss or loss
            notes.distance += 1
        return value

    def or_none(self) -> Shape:
        """Return the shape for a parameter whose default is ``None``, which older code does not annotate."""
        return self if type(None) in self.unchanged else OneOf([self, NONE])


class Nothing(Shape):
    """The shape of ``None``."""

    name = "None"
    unchanged = frozenset({type(None)})
    is_scalar = True

    def restore(self, value: Any, notes: Notes) -> Any:
        return None if value is None else notes.reject(value, self.name)


ANY, NONE = Shape(), Nothing()


class Deferred(Shape):
    """The shape of an annotation that may contain itself. ``read`` parses the annotation at the shape's first use."""

    unchanged = frozenset()

    def __init__(self, name: str, read: Callable[[], Shape]) -> None:
        self.name, self._read = name, read

    @cached_property
    def _shape(self) -> Shape:
        return self._read()

    @property
    def parts(self) -> Sequence[Shape]:
        return [self._shape]

    def restore(self, value: Any, notes: Notes) -> Any:
        return self._shape.restore(value, notes)


class OneOf(Shape):
    """A union. A value is restored as the member that it matches most closely, or as the first of equal ones."""

    def __init__(self, members: Sequence[Shape]) -> None:
        self.name = " | ".join(member.name for member in members)
        self.is_scalar = all(member.is_scalar for member in members)
        self._members = [member for member in members if member is not NONE]
        classes = {cls for member in members for cls in member.unchanged}
        # An enum may be in `unchanged` only if the union has no other member. Otherwise the sender must check whether
        # the enum's plain value would be taken for that member.
        self.unchanged = frozenset(cls for cls in classes if len(self._members) == 1 or not issubclass(cls, Enum))

    @property
    def parts(self) -> Sequence[Shape]:
        return self._members

    def restore(self, value: Any, notes: Notes) -> Any:
        if type(value) in self.unchanged:
            return value
        if len(self._members) == 1:
            return self._members[0].restore(value, notes)
        member, restored, found = self._closest(value, notes)
        # The value as a whole fits no member, so the message names the union instead of one member.
        if found.misfit and found.mismatched_part is value:
            return notes.reject(value, self.name, is_doubtful=found.is_doubtful)
        notes.add(found)
        # The sender checks that the receiver, which sees only the JSON, will choose the same member.
        if notes.is_sending and not found.misfit and member is not self._received_as(value, notes):
            notes.needs_type_tags = True
        return restored

    def _closest(self, value: Any, notes: Notes) -> tuple[Shape, Any, Notes]:
        """Try each member, and return the closest one with the restored value and the findings."""
        tried, errors = [], []
        for member in self._members:
            found = notes.fresh()
            try:
                tried.append((member, member.restore(value, found), found))
            except ValueError as error:
                errors.append(error)
                continue
            # No later member can be closer than an exact match.
            if not found.misfit and not found.distance:
                return tried[-1]
        # If no member fits, the error of one that had the correct JSON type but an invalid value explains the most.
        if errors and all(found.misfit for _, _, found in tried):
            raise errors[0]

        def rank(candidate: tuple[Shape, Any, Notes]) -> tuple[bool, bool, int]:
            """Prefer a member that fits, then one with only a nested misfit, then the lowest distance."""
            _, _, findings = candidate
            return bool(findings.misfit), findings.mismatched_part is value, findings.distance

        closest, restored, best = min(tried, key=rank)
        # If no member fits, a doubt about any of them makes the union's misfit doubtful.
        best.is_doubtful = bool(best.misfit) and any(found.is_doubtful for _, _, found in tried)
        return closest, restored, best

    def _received_as(self, value: Any, notes: Notes) -> Shape | None:
        """Return the member that the receiver will choose once the value has become JSON."""
        try:
            return self._closest(as_received(value), notes.fresh(is_sending=False))[0]
        except ValueError:
            return None
