"""The base class of shapes, and the shapes of ``None``, unions and recursive annotations."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import cached_property
from typing import Any

from ..codecs import PLAIN
from ..sets import plain_type


class Misfit(ValueError):
    """A value has another type than its annotation. The message never quotes it, since it may be secret."""

    def __init__(self, value: Any, name: str) -> None:
        super().__init__(f"found `{plain_type(value).__name__}` in place of `{name}`")
        self.value = value


class Shape:
    """The shape of one annotation. This base class stands for a missing annotation, and accepts every value."""

    name = "Any"
    #: Classes whose instances :meth:`restore` would not change, so that callers can skip it.
    unchanged: frozenset[type] = PLAIN

    def restore(self, value: Any, builds: bool = True) -> Any:
        """Return the value itself if it has the annotated types, or else a converted copy of it.

        Raises :class:`ValueError` if it does not fit. Without ``builds``, only tuples, keys and enums are converted.
        """
        return value

    def has_keys_of(self, value: Any) -> bool:
        """Return false if this is a ``TypedDict`` with other keys than the value."""
        return True

    def or_none(self) -> Shape:
        """Return the shape for a parameter whose default is ``None``, which older code does not annotate."""
        return self if type(None) in self.unchanged else OneOf([self, NONE])


class Nothing(Shape):
    """The shape of ``None``."""

    name = "None"
    unchanged = frozenset({type(None)})

    def restore(self, value: Any, builds: bool = True) -> Any:
        if value is not None:
            raise Misfit(value, self.name)


ANY, NONE = Shape(), Nothing()


class Deferred(Shape):
    """The shape of an annotation that may contain itself. ``read`` parses the annotation at the shape's first use."""

    unchanged = frozenset()

    def __init__(self, name: str, read: Callable[[], Shape]) -> None:
        self.name, self._read = name, read

    @cached_property
    def _shape(self) -> Shape:
        return self._read()

    def restore(self, value: Any, builds: bool = True) -> Any:
        return self._shape.restore(value, builds)

    def has_keys_of(self, value: Any) -> bool:
        return self._shape.has_keys_of(value)


class OneOf(Shape):
    """A union. A value that has one of its types stays as it is. Any other value must have exactly one conversion."""

    def __init__(self, members: Sequence[Shape]) -> None:
        self.name = " | ".join(member.name for member in members)
        self.unchanged = frozenset(cls for member in members for cls in member.unchanged)
        self._members = [member for member in members if member is not NONE]

    def restore(self, value: Any, builds: bool = True) -> Any:
        if type(value) in self.unchanged:
            return value
        converted: list[Any] = []
        errors: list[ValueError] = []
        # The members whose keys match come first. The others count only if none of those fits.
        for has_keys in (True, False):
            for member in self._members:
                if member.has_keys_of(value) is not has_keys:
                    continue
                try:
                    if (restored := member.restore(value, builds)) is value:
                        return value
                    converted.append(restored)
                except ValueError as error:
                    errors.append(error)
            if len(converted) > 1 and len({*map(repr, converted)}) > 1:
                raise ValueError(f"the `{plain_type(value).__name__}` could stand for several types of `{self.name}`")
            if converted:
                return converted[0]
        # The error of a member that has refused only the content of the value explains the most.
        detailed = (error for error in errors if not isinstance(error, Misfit) or error.value is not value)
        raise next(detailed, Misfit(value, self.name))
