"""Finds the class that an encoded value names, after a deployment has moved it to another module.

Suppose that a waiting task has a ``shop.old:Order``, and the worker's function is annotated with ``shop.new:Order``.
The annotated class with the same qualified name then replaces the missing one. That would be wrong in two cases. The
old module may exist but not be imported, which the receiver checks. Or the sender may have both classes, which only the
sender can check: see :func:`with_namesakes`.

A stored exception has no annotation, so :func:`moved_errors` searches all imported exception classes.
"""

from __future__ import annotations

import importlib.util
import pkgutil
import re
import sys
from collections.abc import Iterable, Iterator, Sequence
from functools import lru_cache
from importlib.machinery import ModuleSpec

from .names import imported_class, is_imported, name_of


def successor(name: str, annotated: Sequence[type]) -> type | None:
    """Return the class that the missing class ``name`` has become by a move, or ``None`` if that is not certain.

    It is searched among the ``annotated`` classes, and then among their subclasses.
    """
    module, _, path = name.partition(":")
    for classes in (annotated, _subclasses(annotated)):
        if found := {cls for cls in classes if cls.__qualname__ == path}:
            # The class has certainly left its old module if that module is imported and lacks it, or does not exist.
            return found.pop() if len(found) == 1 and (is_imported(name) or not _spec_of(module)) else None
    return None


def moved_errors(name: str) -> list[type]:
    """Return the imported exception classes that the missing class ``name`` may have become by a move.

    A step may import a module that later attempts do not import, and names such as ``HTTPError`` are common. So a class
    counts as moved only if its old module has stopped defining it, and it never moves out of an installed package.
    """
    module, _, path = name.partition(":")

    # Find the importable exception classes with this qualified name, outside the standard library.
    classes: list[type] = [BaseException]
    for cls in classes:  # The list grows during the loop.
        classes += type.__subclasses__(cls)
    found = [cls for cls in dict.fromkeys(classes) if cls.__qualname__ == path and imported_class(name_of(cls)) is cls]
    found = [cls for cls in found if not _is_standard(cls.__module__)]

    # If the old module does not exist, the class has moved. If its source may still define the class, it has not.
    if not found or not (spec := _spec_of(module)):
        return found
    if _may_define(spec, path.partition(".")[0]):
        return []
    # A library may give its classes the name of a module that only imports them, so its source proves no move. A class
    # of an installed package is therefore only searched within that package.
    is_installed = _is_standard(module) or re.search(r"(site|dist)-packages", spec.origin or "")
    return [cls for cls in found if not is_installed or cls.__module__.partition(".")[0] == module.partition(".")[0]]


def with_namesakes(sent: Iterable[type], annotated: Sequence[type]) -> list[type]:
    """Return the sent classes that a receiver could confuse with another class of the same qualified name.

    That other class is one of their bases, an annotated class, or a subclass of an annotated class.
    """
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


def _is_standard(module: str) -> bool:
    return module.partition(".")[0] in getattr(sys, "stdlib_module_names", sys.builtin_module_names)


def _may_define(spec: ModuleSpec, name: str) -> bool:
    """Return true if the source of a module has a class statement or an assignment for a name, or is unavailable."""
    try:
        source = spec.loader.get_source(spec.name)  # type: ignore[union-attr]
    except Exception:
        return True
    return source is None or bool(re.search(rf"^\s*(class\s+{re.escape(name)}\b|{re.escape(name)}\s*=)", source, re.M))


@lru_cache(maxsize=256)
def _spec_of(module: str) -> ModuleSpec | None:
    """Return the spec of a module that this process could import. It imports none, not even the packages above it."""
    name, *parts = module.split(".")
    spec = getattr(sys.modules[name], "__spec__", None) if name in sys.modules else importlib.util.find_spec(name)
    for part in parts:
        name += f".{part}"
        finders = map(pkgutil.get_importer, (spec and spec.submodule_search_locations) or ())
        spec = next(filter(None, (finder.find_spec(name) for finder in finders if finder)), None)
    return spec
