"""Waiting for a condition, in tests and in their tasks."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import TypeVar

#: A time in seconds that no test reaches, even on a busy machine.
LONG = 60

T = TypeVar("T")


def until(condition: Callable[[], T]) -> T:
    """Wait until the condition returns a true value, and return that value."""
    end = time.monotonic() + LONG
    while not (value := condition()):
        assert time.monotonic() < end, "it never happened"
        time.sleep(0.01)
    return value
