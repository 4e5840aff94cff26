"""The task of the load `sleepers`."""

import time
from datetime import UTC, datetime

from journal import note, tenure


def nap(number: int, until: float | None) -> None:
    """Store a step, and sleep until a date. Without one, wait for a signal."""
    run = tenure.current()
    stored = run.step("prepare", prepare, number)
    if until is None:
        run.signal("wake")
    else:
        run.sleep_until("rest", datetime.fromtimestamp(until, UTC))
    # The date in the log may differ slightly from the machine's clock.
    note("woke" if until is None or time.time() > until - 1 else "woke early", stored)
    run.add("woken")


def prepare(number: int) -> int:
    note("prepared", number)
    tenure.current().add("prepared")
    return number


sleeper = tenure.task(nap)
