"""The warnings of ``manage.py check`` about the setting ``TENURE``.

``OPTIONS`` maps patterns such as ``shop.tasks.*`` to task options, and a misspelt pattern would silently match nothing.
"""

from __future__ import annotations

import fnmatch
from collections.abc import Iterable
from typing import Any

from django.core import checks

from ._settings import configured
from ._tasks import DECLARED, discover


def check_settings(**_: object) -> list[Any]:
    """Return the warnings about settings that miss their tasks."""
    setting = configured()
    if not setting.OPTIONS:
        return []
    try:
        # This imports the project's tasks, and fills `DECLARED` with Django's tasks by their import paths.
        discover()
    except Exception as error:  # Commands such as `migrate` run the checks, and need no tasks.
        return [checks.Warning(f"the tasks for the setting TENURE cannot be imported: {error}", id="tenure.W002")]
    return _unused_patterns(setting.OPTIONS)


def _unused_patterns(patterns: Iterable[str]) -> list[Any]:
    """Return an error for each pattern without a task."""
    hint = "use the import path of a task, without PREFIX"
    return [
        checks.Error(f"{pattern!r} in TENURE['OPTIONS'] matches no task of django.tasks", hint, id="tenure.E001")
        for pattern in patterns
        if not fnmatch.filter(DECLARED, pattern)
    ]
