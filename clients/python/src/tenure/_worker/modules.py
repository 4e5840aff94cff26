"""Finds the functions of a worker in modules.

A user starts a worker with the names of modules or files, such as ``shop.tasks`` or ``jobs.py``. These are the *named*
modules. ``load`` imports them, and ``find`` chooses the task functions that the worker runs. A function is *marked* if
it has the decorator ``@tenure.task``, in whichever module. An *executor* is a process of the worker that runs tasks.
"""

from __future__ import annotations

import gc
import importlib
import importlib.util
import os
import sys
from collections.abc import Collection, Iterable, Mapping
from pathlib import Path
from types import ModuleType
from typing import Any

from .._processes.hooks import STOP_HOOKS
from .._submission.hooks import ABORT_HOOKS, ATTEMPT_HOOKS, SUBMIT_HOOKS, SUBMITTED_HOOKS
from ..tasks import MARKED, START_HOOKS, TaskFunction, by_kind, task_of

#: True while an executor imports the modules of its worker.
is_loading = False


class Unusable(Exception):
    """A worker cannot run with these modules."""


def load(names: Iterable[str]) -> list[ModuleType]:
    """Import the modules of a worker."""
    global is_loading
    is_loading = True
    roots = {os.path.realpath(directory) for directory in sys.path}
    try:
        return [_import_file(name, roots) if name.endswith(".py") else _import_by_name(name) for name in names]
    finally:
        is_loading = False


def load_with_project(names: list[str]) -> None:
    """Import modules, after setting up the Django project that ``manage.py`` or ``DJANGO_SETTINGS_MODULE`` names.

    ``manage.py`` loads the project in the same way as each process of its worker does.
    """
    if script := next(filter(is_django_script, names), None):
        # Importing `_manage` runs the script, so set up the arguments and the path as if a user had started it.
        sys.argv[:] = [os.path.abspath(script), "tenure_worker"]
        sys.path.insert(0, os.path.dirname(os.path.realpath(script)))
        load(["tenure.django._manage"])
    elif os.environ.get("DJANGO_SETTINGS_MODULE") and importlib.util.find_spec("django"):
        importlib.import_module("django").setup()
    load(name for name in names if name != script)


def is_django_script(word: str) -> bool:
    """Return true if an argument of a command is the path of a Django project's ``manage.py``."""
    return os.path.basename(word) == "manage.py" and os.path.isfile(word)


def find(named: Collection[ModuleType], kinds: Collection[str] | None) -> dict[str, TaskFunction[Any, Any]]:
    """Return the tasks of these kinds, by default all tasks of this process.

    If two functions have the same task type, the one in a named module wins. The other one is for another worker.
    """
    gc.collect()  # This drops the tasks whose names were defined again.
    groups = {**_grouped_by_kind(_marked_functions()), **_grouped_by_kind(functions_of(*named))}
    if missing := sorted(set(kinds or ()) - groups.keys()):
        raise Unusable(f"these modules have no task `{missing[0]}`")
    if not groups:
        raise Unusable("no function of these modules is marked with @tenure.task")
    try:
        return by_kind(function for kind in kinds or groups for function in groups[kind])
    except ValueError as error:
        raise Unusable(error) from None


def functions_of(*modules: ModuleType) -> list[TaskFunction[Any, Any]]:
    """Return the tasks that are global names of these modules, and any others that they or submodules define."""
    # `isinstance` would make a lazy object of a framework load itself.
    named = [one for module in modules for one in list(vars(module).values()) if issubclass(type(one), TaskFunction)]
    named_kinds, module_prefixes = {one.kind for one in named}, tuple(f"{module.__name__}." for module in modules)
    # Add the marked functions that are no global names, such as members of classes, if their types are unambiguous.
    # `has_path` is false for a function that was created inside a call, which another process may not repeat.
    defined = _grouped_by_kind(
        one for one in _marked_functions() if f"{one.__module__}.".startswith(module_prefixes) and one._origin.has_path
    )
    return named + [group[0] for kind, group in defined.items() if kind not in named_kinds and len(group) == 1]


def sources_of(functions: Mapping[str, TaskFunction[Any, Any]]) -> list[str]:
    """Return the modules that another process must import for these functions, and for the hooks."""
    hooks = (*START_HOOKS, *STOP_HOOKS, *ATTEMPT_HOOKS, *SUBMIT_HOOKS, *SUBMITTED_HOOKS, *ABORT_HOOKS)
    names = [hook.__module__ for hook in hooks]
    for kind, function in functions.items():
        module_name = _defining_module(function)
        if module_name is None:
            raise ValueError(f"other processes cannot import the task `{kind}`; define it at the top level of a module")
        names.append(module_name)
    return [_main_source() if name == "__main__" else name for name in dict.fromkeys(names)]


def _marked_functions() -> list[TaskFunction[Any, Any]]:
    """Return all marked functions of this process, each with the decorators that stand above it in its module."""
    return [function._as_defined() for function in list(MARKED.values())]


def _grouped_by_kind(functions: Iterable[TaskFunction[Any, Any]]) -> dict[str, list[TaskFunction[Any, Any]]]:
    groups: dict[str, list[TaskFunction[Any, Any]]] = {}
    for function in functions:
        groups.setdefault(function.kind, []).append(function)
    return groups


def _defining_module(function: TaskFunction[Any, Any]) -> str | None:
    """Return the name of a module whose import defines a task."""
    for name in (function.__module__, *sys.modules):
        module = sys.modules.get(name)
        if isinstance(module, ModuleType) and function in map(task_of, list(vars(module).values())):
            return name
    # No module has the task as a global name. An import still defines it if it is a member of a class.
    is_in_class = "." in function._origin.name and function._origin.has_path
    return function.__module__ if is_in_class else None


def _main_source() -> str:
    """Return the module name or the path by which another process can import the running script."""
    main = sys.modules["__main__"]
    if main.__spec__ is not None:
        return main.__spec__.name
    if not getattr(main, "__file__", "").endswith(".py"):
        raise ValueError("other processes cannot import this program; define its tasks in a module")
    return os.path.abspath(str(main.__file__))


def _import_file(name: str, roots: Collection[str]) -> ModuleType:
    """Import a file by the name under which callers know it, because a result contains the module of its class.

    That is the dotted name if the file is in a package, unless its directory is one of the ``roots`` of imports.
    """
    if not os.path.isfile(name):
        raise Unusable(f"there is no file {name}")
    file = Path(os.path.abspath(name))
    is_in_root = os.path.realpath(file.parent) in roots or str(file.resolve().parent) in roots
    top = None if is_in_root else _top_package(file.parent)
    sys.path.insert(0, str(file.parent))  # As for a script, the file's neighbours can be imported by their own names.
    if top is None:
        module = importlib.import_module(file.stem)
    else:
        sys.path.insert(1, str(top.parent))
        parts = file.with_suffix("").relative_to(top.parent).parts
        module = importlib.import_module(".".join(parts).removesuffix(".__init__"))
        # A neighbour must not import a second copy, and stored values may name the module in this way.
        sys.modules.setdefault(file.stem, module)
    imported = getattr(module, "__file__", None) or "a built-in module"
    if os.path.realpath(imported) != os.path.realpath(name):
        raise Unusable(f"{name} has the same name as {imported}; rename it, or give it as package.module")
    return module


def _top_package(directory: Path) -> Path | None:
    """Return the outermost package that contains a directory, unless another module would be found under its name."""
    top = None
    for package in (directory, *directory.parents):
        if not package.name.isidentifier() or not (package / "__init__.py").is_file():
            break
        top = package
    # The file's directory comes first in `sys.path`, so a neighbour with the package's name would hide the package.
    if top is None or (directory / f"{top.name}.py").exists() or (directory / top.name / "__init__.py").exists():
        return None
    loaded = sys.modules.get(top.name)
    is_name_taken = loaded and os.path.realpath(top) not in map(os.path.realpath, getattr(loaded, "__path__", ()))
    return None if is_name_taken else top


def _import_by_name(name: str) -> ModuleType:
    if not name or name.startswith(".") or "/" in name or ":" in name:
        raise Unusable(f"`{name}` is not the name of a module; {EXAMPLES}")
    try:
        return importlib.import_module(name)
    except ModuleNotFoundError as error:
        # If the module exists and one of its imports fails, only the traceback shows where.
        if not f"{name}.".startswith(f"{error.name}."):
            raise
        where = f"in {os.getcwd()}, or among the packages of {sys.executable}"
        raise Unusable(f"there is no module `{name}` {where}; {EXAMPLES}") from None


EXAMPLES = "name a module such as `shop.tasks`, or a file such as `jobs.py`"
