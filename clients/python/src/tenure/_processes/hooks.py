"""The hooks of an application for the end of a worker process."""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeVar

Hook = TypeVar("Hook", bound=Callable[[], object])


def on_process_stop(hook: Hook) -> Hook:
    """Mark a regular or ``async`` function that each worker process calls after its last task.

    Use it to close what :func:`on_process_start` has opened. The hook that was registered last runs first, and an
    exception is only logged. A process has five seconds to end, and one that crashes or is killed calls no hook.
    """
    STOP_HOOKS.append(hook)
    return hook


STOP_HOOKS: list[Callable[[], object]] = []
