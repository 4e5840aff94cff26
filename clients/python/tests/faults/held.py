"""Tasks that keep running until a test lets them finish."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

from waiting import until

import tenure


@tenure.task
def doubled(number: int) -> int:
    return 2 * number


@tenure.task
def hold(directory: str) -> int:
    """On the first attempt, start a daemon and wait for the file ``open``. Returns the id of the worker."""
    ids = Path(directory, "ids")
    if not ids.exists():
        script = "sleep 600 > /dev/null 2>&1 & echo $!"
        daemon = int(subprocess.check_output(["sh", "-c", script], start_new_session=True))
        Path(directory, "new").write_text(f"{os.getppid()} {os.getpid()} {daemon}")
        Path(directory, "new").rename(ids)
        until(Path(directory, "open").exists)
    return os.getppid()


def processes_of_hold(directory: str) -> list[int]:
    """Wait for the first attempt of :func:`hold`, and return the ids of its worker, its process and its daemon."""
    until(Path(directory, "ids").exists)
    return [int(word) for word in Path(directory, "ids").read_text().split()]


def states(*pids: int) -> set[str]:
    """Return the states of those processes that are alive. ``T`` means frozen."""
    found = set()
    for pid in pids:
        try:
            found.add(Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0])
        except OSError:
            continue
    return found - {"Z", "X"}
