"""Waits with which the patterns check themselves. A workflow needs none of them."""

import time
from collections.abc import Callable
from typing import Any

import tenure

TIMEOUT = 60  # seconds


def status_when(task: tenure.Task[Any], is_so: Callable[[Any], object]) -> Any:
    """Return the first status of the task that meets the condition."""
    end = time.monotonic() + TIMEOUT
    while not is_so(status := task.status()):
        assert not status["is_final"] and time.monotonic() < end, status
        time.sleep(0.02)
    return status


def asleep_at(task: tenure.Task[Any], step: str, restarts: int = 0) -> Any:
    """Return the status of the task when it waits for this step."""
    return status_when(
        task, lambda it: (it.get("waits_for", {}).get("name"), it.get("restarts", 0)) == (step, restarts)
    )
