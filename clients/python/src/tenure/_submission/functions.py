"""The function whose annotation gives the result of a submitted task its types."""

from __future__ import annotations

from typing import Any

from ..tasks import TaskFunction, task_of
from .foreign import adapt


def function_of(kind: object) -> TaskFunction[Any, Any] | None:
    """Return the function for the ``kind`` of a call, or ``None`` if that is only the name of a task type."""
    if isinstance(kind, TaskFunction):
        return kind
    if isinstance(kind, str):
        return None
    return adapted.function if (adapted := adapt(kind)) else task_of(kind)
