"""The warnings of ``manage.py check``."""

from __future__ import annotations

import fnmatch
from typing import Any

from django.core import checks

from ._settings import configured
from ._tasks import DECLARED, discover


def check_options(**_: object) -> list[Any]:
    """Return a warning for each pattern without a task."""
    if not (patterns := configured().OPTIONS):
        return []
    try:
        discover()
    except Exception as error:  # Commands such as `migrate` run the checks, and need no tasks.
        return [checks.Warning(f"the tasks for TENURE['OPTIONS'] cannot be imported: {error}", id="tenure.W002")]
    hint = "use the import path of a task, without PREFIX"
    return [
        checks.Warning(f"{pattern!r} in TENURE['OPTIONS'] matches no task of django.tasks", hint, id="tenure.W001")
        for pattern in patterns
        if not fnmatch.filter(DECLARED, pattern)
    ]
