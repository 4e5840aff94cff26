"""The shapes of lists, tuples, sets and dictionaries.

Suppose that a parameter is annotated as ``dict[int, tuple[int, ...]]``, and another language sends ``{"1": [2, 3]}``. A
``Dictionary`` converts the key, and passes the list to a ``Homogeneous``, which builds the tuple.
"""

from __future__ import annotations

import json
import operator
from collections import Counter, OrderedDict, defaultdict
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

from ..sets import plain_type, stable
from .base import ANY, Misfit, Shape


class Homogeneous(Shape):
    """A container whose items have one shape, such as ``list[int]``, ``tuple[int, ...]`` or ``Sequence[int]``."""

    unchanged = frozenset()

    def __init__(self, cls: Any, item: Shape) -> None:
        self.name, self._cls, self._item = cls.__name__, cls, item
        #: The concrete class that is built for the annotated one, such as ``list`` for ``Sequence``.
        self._built: type = next(it for it in _COLLECTIONS if issubclass(it, cls))

    def restore(self, value: Any, builds: bool = True) -> Any:
        fits = isinstance(value, self._cls)
        if fits and not isinstance(value, _COLLECTIONS):
            return value  # For example, a string is a `Sequence`.
        # A list or a tuple can stand for any of these containers.
        if not fits and not (type(value) in (list, tuple) and (builds or self._built in (list, tuple))):
            raise Misfit(value, self.name)
        items = _each(self._item.restore, self._item, value, builds)
        if fits and items is value:
            return value
        try:
            return stable((next(it for it in _COLLECTIONS if isinstance(value, it)) if fits else self._built)(items))
        except TypeError:
            raise ValueError(f"the items of the `{plain_type(value).__name__}` cannot be members of a set") from None


class FixedTuple(Shape):
    """A tuple with a shape for each position."""

    name = "tuple"
    unchanged = frozenset()

    def __init__(self, items: Sequence[Shape]) -> None:
        self._items = items

    def restore(self, value: Any, builds: bool = True) -> Any:
        if not isinstance(value, (list, tuple)) or len(value) != len(self._items):
            raise Misfit(value, f"tuple of {len(self._items)} items")
        items = tuple(shape.restore(item, builds) for shape, item in zip(self._items, value))
        return value if isinstance(value, tuple) and all(map(operator.is_, items, value)) else items


class Dictionary(Shape):
    """A dictionary whose keys have one shape, and whose values have another."""

    unchanged = frozenset()

    def __init__(self, cls: Any, key: Shape, item: Shape) -> None:
        self.name, self._cls, self._key, self._item = cls.__name__, cls, key, item

    def restore(self, value: Any, builds: bool = True) -> Any:
        if not isinstance(value, dict):
            if isinstance(value, self._cls):
                return value
            raise Misfit(value, self.name)
        old_items = value.values()
        keys = _each(self._restore_key, self._key, value, builds)
        items = _each(self._item.restore, self._item, old_items, builds)
        if keys is value and items is old_items and isinstance(value, self._cls):
            return value
        restored = dict(zip(keys, items))
        if len(restored) < len(value):  # For example, `1` and `"1"` have become the same key.
            raise Misfit(value, f"{self.name} with distinct keys")
        if isinstance(value, defaultdict) and isinstance(value, self._cls):
            return defaultdict(value.default_factory, restored)
        return (MAPPINGS.get(self._cls) or MAPPINGS.get(type(value), dict))(restored)

    def _restore_key(self, key: Any, builds: bool) -> Any:
        """Restore one key. JSON turns the key ``1`` into ``"1"``, so a string may also stand for such a value."""
        with suppress(ValueError):
            return self._key.restore(key, builds)
        if type(key) is str and not key.startswith(("[", "{", '"')):
            with suppress(ValueError):
                if json.dumps(scalar := json.loads(key)) == key:
                    return self._key.restore(scalar, builds)
        raise Misfit(key, f"{self._key.name} as a key")


class TypedDictionary(Shape):
    """A ``TypedDict``. Missing and unknown keys count only for the choice in a union."""

    unchanged = frozenset()

    def __init__(self, cls: Any, fields: Mapping[str, Shape]) -> None:
        self.name, self._fields, self._required = cls.__name__, fields, cls.__required_keys__

    def restore(self, value: Any, builds: bool = True) -> Any:
        if not isinstance(value, dict):
            raise Misfit(value, self.name)
        restored = {key: self._fields.get(key, ANY).restore(item, builds) for key, item in value.items()}
        return value if all(map(operator.is_, restored.values(), value.values())) else restored

    def has_keys_of(self, value: Any) -> bool:
        return isinstance(value, dict) and bool(self._required <= value.keys() <= self._fields.keys())


def _each(restore: Callable[[Any, bool], Any], shape: Shape, items: Collection[Any], builds: bool) -> Collection[Any]:
    """Restore each item. Returns ``items`` itself if none of them changes."""
    if shape is ANY or shape.unchanged.issuperset(map(type, items)):
        return items
    restored = [restore(item, builds) for item in items]
    return items if all(map(operator.is_, restored, items)) else restored


_COLLECTIONS = (list, tuple, set, frozenset)

#: The classes that other languages send as a plain object, with their constructors.
MAPPINGS: dict[type, Callable[[Any], Any]] = {
    Counter: Counter,
    OrderedDict: OrderedDict,
    defaultdict: partial(defaultdict, None),
}
