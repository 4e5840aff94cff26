"""Finds the types that a value loses as plain JSON.

For example, a tuple arrives as a list, an ``int`` key as a string, a ``StrEnum`` as its value, and a ``Counter`` as a
plain dictionary.

The sender of a value uses :func:`loss_in` to learn whether anything is lost. :func:`as_received` predicts the value
that the receiver will get.

A class for which ``decoder_of`` finds a decoder is sent as a JSON object with the key ``TAG``, and so keeps its type.
A dictionary travels as a plain JSON object if ``is_plain_object`` is true for it. Any other dictionary has a special
encoding, in which its keys and values keep their types. ``as_builtin`` converts numbers of numpy and lazy strings of
Django to built-in values, and returns everything else unchanged.
"""

from __future__ import annotations

import json
from enum import Enum
from typing import Any

from .hints import MAPPINGS
from .values import SCALARS, TAG, as_builtin, decoder_of, is_plain_object

#: The classes that JSON has, other than its containers.
PLAIN: frozenset[type] = frozenset(SCALARS)
#: The only class of keys that JSON preserves.
TEXT: frozenset[type] = frozenset({str})


def as_received(value: Any) -> Any:
    """Return a value as its receiver decodes it, without encoding the parts that keep their types."""
    if type(value) in PLAIN or decoder_of(type(value)):
        return value
    if isinstance(value, Enum):
        # An enum that is also a string or a number, such as a `StrEnum`, is sent as that plain value.
        return value.value if isinstance(value, SCALARS) else value
    if isinstance(value, (list, tuple)):
        return [*map(as_received, value)]
    if isinstance(value, dict):
        return {key_text(key): as_received(it) for key, it in value.items()} if is_plain_object(value) else dict(value)
    return as_builtin(value)


def key_text(key: Any) -> str:
    """Return the text of a key in a JSON object."""
    key = as_builtin(key)
    return str.__str__(key) if isinstance(key, str) else json.dumps(key)


def loss_in(value: Any) -> str | None:
    """Describe the first part of a value that loses its type, if there is one."""
    cls = type(value)
    # The common cases come first: a list, or a dictionary with string keys, can lose only the types of its items.
    if cls is list:
        return _first_loss(value)
    if cls is dict and TAG not in value and TEXT.issuperset(map(type, value)):
        return _first_loss(value.values())
    if cls in PLAIN or decoder_of(cls):
        return None
    if isinstance(value, tuple):
        return f"a `{cls.__name__}` arrives as a list"
    if isinstance(value, Enum) and isinstance(value, SCALARS):
        return f"a `{cls.__name__}` arrives as its plain value"
    # These are `Counter`, `OrderedDict` and `defaultdict`.
    if cls in MAPPINGS:
        return f"a `{cls.__name__}` arrives as a plain dictionary"
    if isinstance(value, dict) and is_plain_object(value):
        # JSON turns every key into a string. That is no loss for a key that is a kind of string, unless it is an enum.
        for key in value:
            if type(key) is not str and (isinstance(key, Enum) or not isinstance(as_builtin(key), str)):
                return f"a key of the type `{type(key).__name__}` arrives as a string"
        return _first_loss(value.values())
    return _first_loss(value) if isinstance(value, list) else None


def _first_loss(items: Any) -> str | None:
    """Describe the first loss in these items. If all of them are plain, one quick check of their types is enough."""
    return None if PLAIN.issuperset(map(type, items)) else next(filter(None, map(loss_in, items)), None)
