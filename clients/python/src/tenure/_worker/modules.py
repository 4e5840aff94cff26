"""Finds the functions of a worker in modules."""

from __future__ import annotations

import importlib
import os
import sys
from collections.abc import Iterable, Mapping
from types import ModuleType
from typing import Any

from ..tasks import START_HOOKS, TaskFunction, by_kind

#: True while a child imports the modules of its worker.
is_loading = False


class Unusable(Exception):
    """The modules are no basis for a worker."""


def load(names: Iterable[str], kinds: Iterable[str] | None = None) -> dict[str, TaskFunction[Any, Any]]:
    """Import modules, and return their functions of these kinds, by default of all."""
    global is_loading
    is_loading = True
    try:
        found = [function for name in names for function in functions_of(_import(name))]
    finally:
        is_loading = False
    wanted = None if kinds is None else set(kinds)
    if not found:
        raise Unusable("no function of these modules is marked with @tenure.task")
    try:
        return by_kind(function for function in found if wanted is None or function.kind in wanted)
    except ValueError as error:
        raise Unusable(error) from None


def functions_of(module: ModuleType) -> list[TaskFunction[Any, Any]]:
    """Return the tasks that a module defines or imports."""
    # `isinstance` would make a lazy object of a framework load itself.
    return [value for value in list(vars(module).values()) if issubclass(type(value), TaskFunction)]


def sources_of(functions: Mapping[str, TaskFunction[Any, Any]]) -> list[str]:
    """Return the modules that another process must import for these functions, and for the hooks."""
    names = [hook.__module__ for hook in START_HOOKS]
    for kind, function in functions.items():
        homes = (name for name in (function.__module__, *sys.modules) if isinstance(sys.modules.get(name), ModuleType))
        home = next((name for name in homes if function in functions_of(sys.modules[name])), None)
        if home is None:
            raise ValueError(f"other processes cannot import the task `{kind}`; define it at the top level of a module")
        names.append(home)
    return [_main_source() if name == "__main__" else name for name in dict.fromkeys(names)]


def _main_source() -> str:
    main = sys.modules["__main__"]
    if main.__spec__ is not None:
        return main.__spec__.name
    if not getattr(main, "__file__", "").endswith(".py"):
        raise ValueError("other processes cannot import this program; define its tasks in a module")
    return os.path.abspath(str(main.__file__))


def _import(name: str) -> ModuleType:
    if not name.endswith(".py"):
        return importlib.import_module(name)
    if not os.path.isfile(name):
        raise Unusable(f"there is no file {name}")
    folder, file = os.path.split(os.path.abspath(name))
    sys.path.insert(0, folder)
    module = importlib.import_module(file[: -len(".py")])
    imported = getattr(module, "__file__", None) or "a module of Python"
    if os.path.realpath(imported) != os.path.realpath(name):
        raise Unusable(f"{name} has the same name as {imported}; rename it, or give it as package.module")
    return module
