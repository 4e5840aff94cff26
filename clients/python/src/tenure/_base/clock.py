"""The clock of leases."""

from __future__ import annotations

import time

# On Linux, `time.monotonic` stands still while the machine is suspended. On macOS, `CLOCK_MONOTONIC` does not.
_CLOCK: int | None = getattr(time, "CLOCK_BOOTTIME", getattr(time, "CLOCK_MONOTONIC", None))


def now() -> float:
    """Return the time in seconds. It advances during a suspend, and is the same in all processes of the machine."""
    return time.monotonic() if _CLOCK is None else time.clock_gettime(_CLOCK)
