"""The warnings of ``manage.py check`` about the setting ``TENURE``.

Two keys of that setting can silently miss the tasks that they were meant for. ``OPTIONS`` maps patterns such as
``shop.tasks.*`` to task options, and a misspelt pattern matches nothing. ``PREFIX`` is added to the types of Django's
tasks, but not to the types of functions with ``@tenure.task``.
"""

from __future__ import annotations

import fnmatch
from collections.abc import Iterable
from typing import Any

from django.core import checks

from ..tasks import MARKED
from ._inputs import Inputs
from ._settings import configured
from ._tasks import DECLARED, discover


def check_settings(**_: object) -> list[Any]:
    """Return the warnings about settings that miss their tasks."""
    setting = configured()
    if not setting.OPTIONS and not setting.PREFIX:
        return []
    try:
        # This imports the project's tasks, and fills `DECLARED` with Django's tasks by their import paths.
        discover()
    except Exception as error:  # Commands such as `migrate` run the checks, and need no tasks.
        return [checks.Warning(f"the tasks for the setting TENURE cannot be imported: {error}", id="tenure.W002")]
    return [*_unused_patterns(setting.OPTIONS), *_types_without(setting.PREFIX)]


def _unused_patterns(patterns: Iterable[str]) -> list[Any]:
    """Return an error for each pattern without a task."""
    hint = "use the import path of a task, without PREFIX"
    return [
        checks.Error(f"{pattern!r} in TENURE['OPTIONS'] matches no task of django.tasks", hint, id="tenure.E001")
        for pattern in patterns
        if not fnmatch.filter(DECLARED, pattern)
    ]


def _types_without(prefix: str) -> list[Any]:
    """Return a warning for each ``@tenure.task`` whose type lacks the prefix.

    The prefix is not added automatically, because no worker would run the tasks that wait under the present type.
    """
    # `MARKED` has all task functions of this process. Leave out the wrappers of Django's tasks, which do get the
    # prefix. They are recognised by the class `Inputs`, with which they encode their arguments.
    origins = {it.kind: it._origin for it in list(MARKED.values()) if not isinstance(it._parameters, Inputs)}
    return [
        checks.Warning(
            f"the task type `{kind}` of {origin} lacks TENURE['PREFIX'], which applies only to django.tasks, "
            "so the workers of another project with this type would run its tasks",
            f'write @tenure.task(name="{prefix}{kind}"), and keep the old name until its tasks have finished',
            id="tenure.W003",
        )
        for kind, origin in sorted(origins.items())
        if not kind.startswith(prefix)
    ]
