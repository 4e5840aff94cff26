"""Finds the class that an encoded value names, after a deployment has moved it to another module.

Suppose that a waiting task has a ``shop.old:Order``, and the worker's function is annotated with ``shop.new:Order``.
The annotated class with the same qualified name then replaces the missing one. That would be wrong in two cases. The
old module may exist but not be imported, which the receiver checks. Or the sender may have both classes, which only the
sender can check: see :func:`with_namesakes`.
"""

from __future__ import annotations

import importlib.util
import pkgutil
import sys
from collections.abc import Iterable, Iterator, Sequence
from functools import lru_cache

from .values import is_imported, name_of


def successor(name: str, annotated: Sequence[type]) -> type | None:
    """Return the class that the missing class ``name`` has become by a move, or ``None`` if that is not certain.

    It is searched among the ``annotated`` classes, and then among their subclasses.
    """
    module, _, path = name.partition(":")
    for classes in (annotated, _subclasses(annotated)):
        if found := {cls for cls in classes if cls.__qualname__ == path}:
            return found.pop() if len(found) == 1 and (is_imported(name) or not _exists(module)) else None
    return None


def with_namesakes(sent: Iterable[type], annotated: Sequence[type]) -> list[type]:
    """Return the sent classes whose qualified name also belongs to a base, an annotated class or its subclass."""
    others = {*annotated, *_subclasses(annotated)}
    return [
        cls
        for cls in sent
        if any(it.__qualname__ == cls.__qualname__ and name_of(it) != name_of(cls) for it in (*others, *cls.__mro__))
    ]


def _subclasses(classes: Iterable[type]) -> Iterator[type]:
    for cls in classes:
        # The subclasses of `str` include the enums of all libraries.
        direct: list[type] = [] if cls.__module__ == "builtins" else type.__subclasses__(cls)
        yield from direct
        yield from _subclasses(direct)


@lru_cache(maxsize=256)
def _exists(module: str) -> bool:
    """Return true if this process could import a module. It imports none, not even the packages above it."""
    name, *parts = module.split(".")
    spec = getattr(sys.modules[name], "__spec__", None) if name in sys.modules else importlib.util.find_spec(name)
    for part in parts:
        name += f".{part}"
        finders = map(pkgutil.get_importer, (spec and spec.submodule_search_locations) or ())
        spec = next(filter(None, (finder.find_spec(name) for finder in finders if finder)), None)
    return spec is not None
