"""Django's interface for tasks and its backport, under common names.

A project can use both together: its own code has ``django.tasks``, and a reusable app has ``django_tasks``.
"""

from __future__ import annotations

import json
from importlib import import_module
from importlib.util import find_spec
from typing import Any

from django.core.exceptions import ImproperlyConfigured


class Interface:
    """The classes of one package. Where there are two names, the second is for an older backport."""

    def __init__(self, package: str, json_module: str) -> None:
        types = import_module(f"{package}.base" if find_spec(f"{package}.base") else f"{package}.task")
        if not hasattr(types, "TaskContext"):
            raise ImproperlyConfigured("tenure.django needs django-tasks 0.8 or later; upgrade that package")
        self.Task = types.Task
        self.Result = types.TaskResult
        self.Context = types.TaskContext
        self.Error = types.TaskError
        self.Status = _either(types, "TaskResultStatus", "ResultStatus")
        self.SUCCESSFUL = _either(self.Status, "SUCCESSFUL", "SUCCEEDED")
        self.Backend = import_module(f"{package}.backends.base").BaseTaskBackend
        self.NoResult = _either(import_module(f"{package}.exceptions"), "TaskResultDoesNotExist", "ResultDoesNotExist")
        self.backends = _either(import_module(package), "task_backends", "tasks")
        self.signals = import_module(f"{package}.signals")
        self._normalize = _either(import_module(json_module), "normalize_json", "json_normalize")

    def plain(self, value: Any) -> Any:
        """Return a copy of a value as JSON data. Raises :class:`TypeError` if Django does not allow it."""
        return json.loads(json.dumps(self._normalize(value)))

    def reload_backends(self) -> None:
        """Forget the backends that were made for an earlier value of ``TASKS``."""
        vars(self.backends).clear()
        self.backends.__init__()


def interface_of(task: Any) -> Interface:
    """Return the interface whose decorator has made a task."""
    return next(interface for interface in INTERFACES if isinstance(task, interface.Task))


def _either(owner: object, name: str, older: str) -> Any:
    return getattr(owner, name if hasattr(owner, name) else older)


#: The interfaces that are installed.
INTERFACES = [
    Interface(package, json_module)
    for package, json_module in [("django.tasks", "django.utils.json"), ("django_tasks", "django_tasks.utils")]
    if find_spec(package)
]
