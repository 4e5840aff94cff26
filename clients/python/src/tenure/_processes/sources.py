"""The source files of an application, which a worker watches for changes.

A worker consists of a *supervisor* process and its *executors*, which run the tasks. Each executor names the files that
it has imported, and the supervisor compares their modification times and sizes. The files of Python and of installed
packages are left out, unless the worker was given their modules. :class:`Imports` is the executor's side of this, and
:class:`Watch` is the supervisor's.
"""

from __future__ import annotations

import importlib.util
import os
import site
import sys
import sysconfig
import threading
import traceback
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from types import ModuleType
from typing import Optional

#: The modification time and the size of a file, or ``None`` if it is missing.
Version = Optional[tuple[int, int]]


class Imports:
    """Finds the application's files in an executor. ``named`` has the modules and files that the worker was given."""

    def __init__(self, named: Iterable[str]) -> None:
        self._named = list(named)
        self._seen: set[str] = set()
        self._module_count = 0
        libraries = [*map(sysconfig.get_path, ("stdlib", "purelib", "platlib")), os.path.dirname(_OWN_DIRECTORY)]
        libraries += [*site.getsitepackages(), site.getusersitepackages()]
        self._libraries = tuple(os.path.join(directory, "") for directory in libraries)

    def new_files(self) -> list[str]:
        """Return the files that have been imported since the last call. This is cheap if there are none."""
        if len(sys.modules) == self._module_count:
            return []
        modules = sys.modules.copy()
        self._module_count = len(modules)
        names = modules.keys() - self._seen
        self._seen |= names
        found = {name: file for name in names if (file := _file_of(modules[name]))}
        return [file for name, file in found.items() if name in self._named or self._is_application_file(file)]

    def files_after(self, error: BaseException | None) -> list[str]:
        """Return the new files after a failed start. A module whose import has failed is only in the traceback."""
        files = [os.path.abspath(name) for name in self._named if name.endswith(".py")]
        for _ in range(CAUSES_MAX):
            if error is None:
                break
            files += [frame.f_code.co_filename for frame, _ in traceback.walk_tb(error.__traceback__)]
            files += [error.filename] if isinstance(error, SyntaxError) and error.filename else []
            files += _possible_files_of(error.name) if isinstance(error, ImportError) and error.name else []
            error = error.__cause__ or error.__context__
        return [*self.new_files(), *filter(self._is_application_file, files)]

    def _is_application_file(self, file: str) -> bool:
        return os.path.isabs(file) and not file.startswith(self._libraries)


class Watch:
    """The files that the executors of a supervisor have imported. Threads can share it."""

    def __init__(self) -> None:
        self._versions: dict[str, Version] = {}

    def __bool__(self) -> bool:
        return bool(self._versions)

    def add(self, files: Iterable[str]) -> None:
        """Watch these files. A file that is already watched keeps its version, so that no change is missed."""
        for file in files:
            if file not in self._versions:
                self._versions[file] = _version(file)

    @contextmanager
    def running(self, on_change: Callable[[str], bool], interval: float) -> Iterator[None]:
        """During the block, call ``on_change`` with the names of changed files, as long as it returns true."""
        has_ended = threading.Event()

        def watch() -> None:
            while not has_ended.wait(interval):
                changed = self._take_changes()
                # An editor or a checkout writes in several steps.
                while changed and not has_ended.wait(SETTLE_TIME) and (more := self._take_changes()):
                    changed += more
                if changed and not on_change(_summary(changed)):
                    return

        threading.Thread(target=watch, name="tenure-sources", daemon=True).start()
        try:
            yield
        finally:
            has_ended.set()

    def _take_changes(self) -> list[str]:
        changed = []
        for file, before in self._versions.copy().items():
            if (version := _version(file)) != before:
                self._versions[file] = version
                changed.append(file)
                # The modification times are in nanoseconds. This compares their whole seconds.
                if version and before and version[0] // 10**9 == before[0] // 10**9:
                    _drop_bytecode(file)
        return changed


def _possible_files_of(module: str) -> list[str]:
    """Return the files whose creation would make a module importable."""
    stems = [os.path.join(os.path.abspath(directory), *module.split(".")) for directory in sys.path]
    return [file for stem in stems for file in (f"{stem}.py", os.path.join(stem, "__init__.py"))]


def _file_of(module: object) -> str | None:
    # A plain attribute access would make a lazy module load itself.
    is_module = issubclass(type(module), ModuleType)
    file = object.__getattribute__(module, "__dict__").get("__file__") if is_module else None
    return os.path.abspath(file) if isinstance(file, str) else None


def _version(file: str) -> Version:
    try:
        status = os.stat(file)
    except (OSError, ValueError):
        return None
    return status.st_mtime_ns, status.st_size


def _drop_bytecode(file: str) -> None:
    """Remove the cached bytecode of a file. Python compares whole seconds, so it can miss a change within a second."""
    with suppress(OSError, NotImplementedError):
        os.unlink(importlib.util.cache_from_source(file))


def _summary(files: list[str]) -> str:
    """Return a summary such as ``jobs.py and 2 more``."""
    first, *others = dict.fromkeys(files)
    with suppress(OSError):  # A deployment may have removed the working directory.
        first = first.removeprefix(os.path.join(os.getcwd(), ""))
    return f"{first} and {len(others)} more" if others else first


_OWN_DIRECTORY = os.path.dirname(os.path.abspath(__file__))

#: Time in seconds without a further change after which the files count as written.
SETTLE_TIME = 0.05

#: Number of chained exceptions whose tracebacks are searched.
CAUSES_MAX = 16
