"""Sets that have the same order in every process.

Python salts the hash of a string in each process, so a workflow that loops over a plain set would number its steps
differently in each attempt. The hash of a number has no salt. A set of numbers stays plain, since stored steps rely on
that order.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Iterable, Iterator
from datetime import datetime, timedelta
from numbers import Number
from typing import Any
from uuid import UUID

#: The sort key for members other than strings. :mod:`.released` sets it, because it imports this module.
_text_of: Callable[[Any], str]


def stable(value: Any) -> Any:
    """Return an equal set whose order does not depend on the process. Any other value is returned as it is."""
    if type(value) not in (set, frozenset) or all(map(_has_fixed_hash, value)):
        return value
    return SortedSet(value) if isinstance(value, set) else SortedFrozenSet(value)


def sort_by(text_of: Callable[[Any], str]) -> None:
    """Set the sort key for members other than strings. It raises :class:`TypeError` if it cannot encode one."""
    global _text_of
    _text_of = text_of


def plain_type(value: object) -> type:
    """Return the class of a value. A sorted set counts as a plain one."""
    return type(value).__bases__[-1] if isinstance(value, _Sorted) else type(value)


def _stable_result(name: str) -> Callable[..., Any]:
    """Return a method that calls the plain set's method of this name, and makes its result stable."""
    return lambda self, *others: stable(getattr(plain_type(self), name)(self, *others))


class _Sorted:
    """Sorts the members for each iteration. The sets that operators return are stable, too."""

    def __iter__(self) -> Iterator[Any]:
        return iter(_sorted(super().__iter__()))  # type: ignore[misc]

    def __repr__(self) -> str:
        members = ", ".join(map(repr, self))
        if not members:
            return repr(plain_type(self)())
        return f"{{{members}}}" if isinstance(self, set) else f"frozenset({{{members}}})"

    copy, union, intersection = map(_stable_result, ("copy", "union", "intersection"))
    difference, symmetric_difference = map(_stable_result, ("difference", "symmetric_difference"))
    __or__, __and__, __sub__, __xor__ = map(_stable_result, ("__or__", "__and__", "__sub__", "__xor__"))
    __ror__, __rand__, __rsub__, __rxor__ = map(_stable_result, ("__ror__", "__rand__", "__rsub__", "__rxor__"))


class SortedFrozenSet(_Sorted, frozenset[Any]):
    """A ``frozenset`` that iterates in sorted order."""


class SortedSet(_Sorted, set[Any]):
    """A ``set`` that iterates in sorted order."""

    #: The members that ``pop`` takes next. Sorting for each call would make a loop quadratic.
    _next: Iterator[Any] = iter(())

    def pop(self) -> Any:
        while self:
            for member in self._next:
                if member in self:
                    self.remove(member)
                    return member
            self._next = iter(self)
            if next(iter(self)) not in self:  # The hash of a member has changed.
                break
        return super().pop()


def _sorted(members: Iterable[Any]) -> list[Any]:
    def key(member: Any) -> tuple[int, str]:
        try:
            return (0, member) if type(member) is str else (1, _text_of(member))
        except TypeError:  # A member that cannot be encoded, which the task's function has added.
            return 2, repr(member)

    return sorted(members, key=key)


def _has_fixed_hash(value: Any) -> bool:
    """Return true if a value has the same hash in every process."""
    if isinstance(value, (tuple, frozenset)):
        return all(map(_has_fixed_hash, value))
    if dataclasses.is_dataclass(value) and type(value).__hash__ is not object.__hash__:
        return all(_has_fixed_hash(getattr(value, field.name)) for field in dataclasses.fields(value) if field.compare)
    if isinstance(value, datetime):
        return value.utcoffset() is not None  # Without a zone, it hashes its bytes, with the salt.
    if isinstance(value, int):
        return hash(value) == int.__hash__(value)  # An enum may hash its name.
    return isinstance(value, (Number, UUID, timedelta)) and value == value  # NaN hashes its address.
