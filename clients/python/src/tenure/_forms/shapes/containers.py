"""The shapes of lists, tuples, sets and dictionaries.

Suppose that a task's parameter is annotated as ``dict[int, tuple[int, ...]]``. JSON turns ``{1: (2, 3)}`` into
``{"1": [2, 3]}``. A *shape* is a parsed annotation, and its method ``restore`` turns the decoded value back. Here, a
``Dictionary`` restores the key, and passes the list to a ``Homogeneous``, which builds the tuple. Read
``Container.restore`` first, and then ``_restore`` in each subclass.

The sender runs ``restore``, too (``notes.is_sending``), to learn what the receiver would get. Both sides record their
findings about the *parts* of the value, that is, the value and everything nested in it, in a ``Notes`` object:

* ``distance``: the number of parts that lack exactly the annotated type. A union chooses its closest member.
* ``misfit``: the first part that does not fit at all. ``notes.reject`` records it, and returns the value unchanged.
* ``loss``: the first part whose type the receiver could not restore. ``loss_in`` looks for such a part.

To examine one part separately, a shape restores it with the empty ``notes.fresh()``, and may then merge the findings
with ``notes.add``. ``shape.unchanged`` has the classes whose instances a shape would leave as they are, so that a
container can skip them.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Any

from ..hints import MAPPINGS
from ..losses import TEXT, key_text, loss_in
from ..sets import plain_type, stable
from ..values import decoder_of, is_plain_object
from .base import ANY, Notes, OneOf, Shape


class Container(Shape):
    """A container class, which may be abstract."""

    unchanged = frozenset()

    def __init__(self, cls: type) -> None:
        self.name = cls.__name__
        self._cls: Any = cls

    def restore(self, value: Any, notes: Notes) -> Any:
        """Restore the parts of a JSON container. Any other value must already have the annotated class."""
        # A class with a decoder is encoded in its own way, even if it is a subclass of a JSON container.
        if isinstance(value, self._json_classes) and not decoder_of(type(value)):
            return self._restore(value, notes)
        return value if isinstance(value, self._cls) else notes.reject(value, self.name)

    #: The classes that are sent as the JSON container of this shape. Any other value keeps the types of its parts.
    _json_classes: tuple[type, ...] = (list, tuple)

    def _restore(self, value: Any, notes: Notes) -> Any:
        raise NotImplementedError


class Homogeneous(Container):
    """A container whose items have one shape, such as ``list[int]``, ``tuple[int, ...]`` or ``Sequence[int]``."""

    def __init__(self, cls: type, item: Shape) -> None:
        super().__init__(cls)
        self._item = item
        #: The concrete class that is built for the annotated one, such as ``list`` for ``Sequence``.
        self._built: type = next(it for it in (list, tuple, set, frozenset) if issubclass(it, cls))

    @property
    def parts(self) -> Sequence[Shape]:
        return [self._item]

    def restore(self, value: Any, notes: Notes) -> Any:
        # Only a set of the annotated class needs special care. `plain_type` is like `type`, but ignores the set
        # subclasses that `stable` creates in `_build`.
        if plain_type(value) not in (set, frozenset) or not isinstance(value, self._cls):
            return super().restore(value, notes)

        # A set is not sent as a plain JSON list, so its members keep their types. The sender therefore only notes
        # whether they match the annotation, and the receiver converts them only if `converts_set_items` asks for it.
        if notes.is_sending:
            notes.has_mistyped_set_items |= not self._are_exact([*value], notes)
        if notes.is_sending or not notes.converts_set_items:
            return super().restore(value, notes)

        # Convert the members, and build a new set only if any of them lacked the annotated type.
        items = _each(self._item, [*value], part_notes := notes.fresh())
        notes.add(part_notes)
        return self._build(plain_type(value), items) if part_notes.distance else value

    def _are_exact(self, members: list[Any], notes: Notes) -> bool:
        """Return true if a receiver that converts the members of a set would leave these as they are."""
        part_notes = Notes(converts=notes.converts, converts_set_items=True)
        try:
            _each(self._item, members, part_notes)
        except ValueError:
            return False
        return not (part_notes.misfit or part_notes.distance)

    def _restore(self, value: Any, notes: Notes) -> Any:
        is_set = self._built in (set, frozenset)
        # `converts` is false if plain JSON must not become a set or an instance of a class.
        if is_set and not notes.converts:
            return notes.reject(value, self.name)
        items = _each(self._item, value, notes)
        # A tuple that has arrived as a tuple stays one if the annotation allows that, as `Sequence[int]` does.
        keeps_class = not notes.is_sending and type(value) is tuple and isinstance(value, self._cls)
        built = tuple if keeps_class else self._built
        notes.distance += plain_type(value) is not built
        return items if type(items) is built else self._build(built, items)

    def _build(self, cls: type, items: Iterable[Any]) -> Any:
        """Build a container. ``stable`` gives a set an order that is the same in every process."""
        try:
            return stable(cls(items))
        except TypeError:
            raise ValueError(f"the items of the list cannot be members of a `{self.name}`") from None


class FixedTuple(Container):
    """A tuple with a shape for each position, which may be a named tuple."""

    def __init__(self, cls: type, items: Sequence[Shape]) -> None:
        super().__init__(cls)
        self._items = items
        self._required = len(items) - len(getattr(cls, "_field_defaults", ()))

    @property
    def parts(self) -> Sequence[Shape]:
        return self._items

    @property
    def own_classes(self) -> Sequence[type]:
        """The class of a named tuple. A plain tuple has no class of its own."""
        return [] if self._cls is tuple else [self._cls]

    def _restore(self, value: Any, notes: Notes) -> Any:
        if not self._required <= len(value) <= len(self._items):
            return notes.reject(value, f"{self.name} of {len(self._items)} items")
        items = [shape.restore(item, notes) for shape, item in zip(self._items, value)]
        notes.distance += type(value) is not self._cls
        if self._cls is tuple:
            return tuple(items)
        # This is a named tuple. The fields that the sender lacks get their defaults. `tuple.__new__` bypasses the
        # constructor of a subclass, which has already run at the sender.
        items += [self._cls._field_defaults[name] for name in self._cls._fields[len(items) :]]
        return tuple.__new__(type(value) if isinstance(value, self._cls) else self._cls, items)


class Dictionary(Container):
    """A dictionary whose keys have one shape, and whose values have another."""

    _json_classes = (dict,)

    def __init__(self, cls: type, key: Shape, item: Shape) -> None:
        super().__init__(cls)
        self._key, self._item = key, item

    @property
    def parts(self) -> Sequence[Shape]:
        return [self._key, self._item]

    def _restore(self, value: Any, notes: Notes) -> Any:
        if type(value) is self._cls is dict and self._is_unchanged(value):
            return value
        if notes.is_sending and not is_plain_object(value):
            # This dictionary cannot be a JSON object, so its keys and values are sent with their types. The receiver
            # gets the same value, so it is checked here as the receiver would check it.
            restored = self._restore(value, part_notes := notes.fresh(is_sending=False))
            notes.add(part_notes)
            return restored
        keys, items = self._keys(value, notes), _each(self._item, value.values(), notes)
        # `MAPPINGS` has the constructors of the classes that are sent as a plain `dict`, such as `defaultdict`.
        build = MAPPINGS.get(self._cls)
        notes.distance += type(value) is not (self._cls if build else dict)
        restored = dict(zip(keys, items))
        return build(restored) if build else restored

    def _is_unchanged(self, value: dict[Any, Any]) -> bool:
        """Return true if all keys are plain strings, and no key or value needs to be restored."""
        return self._are_string_keys(value) and self._item.unchanged.issuperset(map(type, value.values()))

    def _are_string_keys(self, keys: Collection[Any]) -> bool:
        """Return true if the annotation leaves strings unchanged, and each key has exactly the type ``str``."""
        return str in self._key.unchanged and TEXT.issuperset(map(type, keys))

    def _keys(self, keys: Collection[Any], notes: Notes) -> Iterable[Any]:
        """Return the restored keys, or the given ones unless all of them fit and remain distinct."""
        # Without an annotation, nothing restores the keys. So the sender checks whether JSON would lose their types.
        if self._key is ANY:
            notes.loss = notes.loss or (loss_in(dict.fromkeys(keys)) if notes.is_sending else None)
            return keys
        if self._are_string_keys(keys):
            return keys

        # Restore each key as the receiver would. Two keys, such as `1` and `"1"`, must not become the same key.
        part_notes = notes.fresh(is_sending=False)
        restored = [self._restore_key(key, part_notes) for key in keys]
        if not part_notes.misfit and len(set(restored)) < len(keys):
            part_notes.reject(keys, f"{self.name} with distinct keys")

        # JSON has only string keys. With a union (`OneOf`) such as `int | str`, the key `1` would arrive as the string
        # `"1"`. The sender tries this round trip, and if a key changes its type, the types must be sent along.
        if notes.is_sending and not part_notes.misfit and isinstance(self._key, OneOf):
            received = (self._restore_key(key_text(key), part_notes.fresh()) for key in keys)
            part_notes.needs_type_tags = any(type(it) is not type(key) for it, key in zip(received, restored))
        notes.add(part_notes)
        return keys if part_notes.misfit else restored

    def _restore_key(self, key: Any, notes: Notes) -> Any:
        """Restore one key. JSON turns the key ``1`` into ``"1"``, so both readings of such a string are tried."""
        # A misfit is *doubtful* if the key may have fitted before it became JSON.
        is_doubtful = False
        for candidate in _key_candidates(key):
            with suppress(ValueError):
                restored = self._key.restore(candidate, part_notes := notes.fresh())
                if not part_notes.misfit:
                    notes.distance += part_notes.distance + (candidate is not key)
                    return restored
                is_doubtful |= part_notes.is_doubtful
        return notes.reject(key, f"{self._key.name} as a key", is_doubtful=is_doubtful)


class TypedDictionary(Container):
    """A ``TypedDict``. Missing and unknown keys count only for the choice in a union."""

    _json_classes = (dict,)

    def __init__(self, cls: Any, fields: Mapping[str, Shape]) -> None:
        super().__init__(dict)
        self.name = cls.__name__
        self._fields, self._required = fields, cls.__required_keys__

    @property
    def parts(self) -> Sequence[Shape]:
        return [*self._fields.values()]

    def _restore(self, value: Any, notes: Notes) -> Any:
        notes.distance += _KEY_DISTANCE * (len(self._required - value.keys()) + len(value.keys() - self._fields.keys()))
        # If it is sent as a JSON object, check whether its keys would lose their types.
        if notes.is_sending and is_plain_object(value):
            notes.loss = notes.loss or loss_in(dict.fromkeys(value))
        return {key: self._fields.get(key, ANY).restore(item, notes) for key, item in value.items()}


def _each(shape: Shape, items: Collection[Any], notes: Notes) -> Collection[Any]:
    """Restore each item. Returns ``items`` itself if the shape would change none of them."""
    if (shape is ANY and not notes.is_sending) or shape.unchanged.issuperset(map(type, items)):
        return items
    return [shape.restore(item, notes) for item in items]


def _key_candidates(key: Any) -> Iterable[Any]:
    """Yield a key, and then the number or constant that JSON would have turned into this string key."""
    yield key
    if type(key) is str and not key.startswith(("[", "{", '"')):
        with suppress(ValueError):
            if json.dumps(scalar := json.loads(key)) == key:
                yield scalar


#: The distance for a missing or unknown key. The keys say more about a dictionary than the types of its values do.
_KEY_DISTANCE = 1 << 20
