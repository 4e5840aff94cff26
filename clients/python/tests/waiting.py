"""Waiting for a condition, in tests and in their tasks."""

from __future__ import annotations

import time
from collections.abc import Callable

#: A time in seconds that no test reaches, even on a busy machine.
LONG = 60


def until(condition: Callable[[], object]) -> None:
    end = time.monotonic() + LONG
    while not condition():
        assert time.monotonic() < end, "it never happened"
        time.sleep(0.01)
