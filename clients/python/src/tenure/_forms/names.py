"""The names under which encoded values refer to the classes of an application, such as ``shop:Order``.

A name is only looked up in modules that the application has imported, so data from the network never chooses an import.
A lazy import (PEP 810) counts, and is completed when its class is needed.
"""

from __future__ import annotations

import importlib
import sys
from contextlib import suppress
from pathlib import Path
from types import ModuleType
from typing import Any
from weakref import WeakValueDictionary


def name_of(cls: type) -> str:
    """Return the name under which other processes find a class."""
    return f"{module_name(cls.__module__)}:{cls.__qualname__}"


def sent_name(cls: type) -> str:
    """Return the name of a class, and record that this process has sent it."""
    name = name_of(cls)
    _SENT[name] = cls
    return name


def exact_class(name: str) -> type | None:
    """Return the class with this name, if its module is imported or this process has sent it."""
    return imported_class(name) or _SENT.get(name)


def imported_class(name: str) -> type | None:
    """Return the class with this name, if its module is imported."""
    module, _, path = name.partition(":")
    if module not in sys.modules:
        _complete_lazy_imports(module)
    return _class_in(_module(module), path)


def find_class(name: str) -> type | None:
    """Return the class with this name, if an imported module has it.

    A module that runs as a script does not know its package. So the sender may call it ``jobs`` and this process
    ``app.jobs``, or the reverse. Such a match counts if it finds exactly one class.
    """
    if found := imported_class(name):
        return found
    module, _, path = name.partition(":")
    imported, last = {*sys.modules, module_name("__main__")}, module.rpartition(".")[2]
    similar_modules = (other for other in imported if other.rpartition(".")[2] == module or other == last)
    classes = {_class_in(_module(other), path) for other in similar_modules} - {None}
    return classes.pop() if len(classes) == 1 else None


def module_name(name: str) -> str:
    """Return the name under which other processes import a module of this one."""
    if name != "__main__":
        return name
    main = sys.modules[name]
    return str(main.__spec__.name if main.__spec__ else Path(getattr(main, "__file__", name)).stem)


def _complete_lazy_imports(module: str) -> None:
    """Import this module and the packages around it, as far as the application has named them in lazy imports."""
    for lazy in sorted(getattr(sys, "lazy_modules", ())):
        if f"{module}.".startswith(f"{lazy}."):
            with suppress(ImportError):
                importlib.import_module(lazy)


def _class_in(module: ModuleType | None, path: str) -> type | None:
    found: Any = module
    for part in path.split("."):
        found = getattr(found, "__dict__", {}).get(part)  # `getattr` could import a module.
    return found if isinstance(found, type) else None


def _module(name: str) -> ModuleType | None:
    return sys.modules.get("__main__" if name == module_name("__main__") else name)


#: The classes that this process has sent. A class that is defined inside a function cannot be found in its module, so
#: it is looked up here.
_SENT: WeakValueDictionary[str, type] = WeakValueDictionary()
