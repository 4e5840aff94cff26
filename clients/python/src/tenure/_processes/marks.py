"""Finds and kills the descendants of a process on Linux, even if they have left its session.

Suppose that a task starts a program in the background, which keeps a GPU after the task's process has died. To find
such programs, the worker gives the process a *mark*: a random number in the soft limit of file locks, which children
inherit and the kernel does not enforce. A process with the mark N has N + 1 during an attempt with GPUs. That
distinguishes the attempt's programs from programs that imports and hooks have started.

This file is also the program of the :class:`Janitor`, so it imports nothing from the package.

The mark needs an unlimited hard limit. ``su`` and ``sudo`` reset it, and the programs of a service such as Docker never
have it.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from collections.abc import Collection, Iterator
from contextlib import suppress


class Janitor:
    """A process that kills the descendants of a marked process after its end, even if this one is dead or frozen."""

    def __init__(self, pid: int, mark: int) -> None:
        self._mark = mark
        command = [sys.executable, "-I", "-S", __file__, str(pid), str(mark)]
        self._process = subprocess.Popen(command, stdin=subprocess.DEVNULL, start_new_session=True)
        # The janitor must not inherit a mark: the worker may be a command that a node kills by its mark.
        set_mark(self._process.pid, UNLIMITED)

    def finish(self) -> None:
        """Kill the descendants, wait for their ends, and end the janitor."""
        _kill_descendants(self._mark)
        self._process.kill()
        self._process.wait()

    def survivor(self) -> int | None:
        """Return a descendant that still runs. After :meth:`finish`, it is one that this user may not kill."""
        return next(marked(self._mark, self._mark + 1), None)


def give_mark(pid: int) -> int | None:
    """Give a process a new mark, and return it. Returns ``None`` if the system has no marks."""
    # A large even number, so that `mark + 1` is no other mark.
    mark = 1 << 62 | int.from_bytes(os.urandom(7), "big") << 1
    set_mark(pid, mark)
    return mark if has_proc() and _is_running_with_mark(pid, {mark}) else None


def set_mark(pid: int, mark: int) -> None:
    """Set the mark of a process, unless its hard limit is finite."""
    if sys.platform == "linux":
        import resource

        with suppress(OSError, ValueError, OverflowError):
            resource.prlimit(pid, RLIMIT_LOCKS, (mark, resource.prlimit(pid, RLIMIT_LOCKS)[1]))


def marked(*marks: int) -> Iterator[int]:
    """Yield the ids of the running processes with these marks."""
    return (pid for pid in process_ids() if _is_running_with_mark(pid, marks))


def has_proc() -> bool:
    """Return true if ``/proc`` exists, and shows the ids of this process's namespace."""
    return os.path.realpath("/proc/self") == f"/proc/{os.getpid()}"


def process_ids() -> Iterator[int]:
    """Yield the ids of all processes, and then list them again until there are no new ones.

    One listing is not enough, because a process can fork and exit before the caller looks at it.
    """
    seen: set[str] = set()
    for _ in range(SEARCHES_MAX):
        if not (new := set(filter(str.isdecimal, os.listdir("/proc"))) - seen):
            return
        seen |= new
        yield from map(int, new)


def _kill_descendants(mark: int) -> None:
    """Kill the descendants of an ended process, and wait for them. Resource trackers first get time to exit."""
    # `sum` is used instead of `any`, so that each pass visits every process. Both loops end when a pass finds nothing
    # to kill or to wait for.
    while sum(_kill(pid) for pid in marked(mark, mark + 1) if not _is_tracker(pid)):
        time.sleep(PAUSE)
    end = time.monotonic() + TRACKER_TIME
    while sum((time.monotonic() < end and _is_tracker(pid)) or _kill(pid) for pid in marked(mark, mark + 1)):
        time.sleep(PAUSE)


def _is_tracker(pid: int) -> bool:
    """Return true for the process of ``multiprocessing`` that removes shared memory after its users have ended."""
    with suppress(OSError), open(f"/proc/{pid}/cmdline", "rb") as command:
        return b".resource_tracker import main" in command.read()
    return False


def _is_running_with_mark(pid: int, marks: Collection[int]) -> bool:
    """Return true if a process runs and has one of these marks."""
    with suppress(OSError, ValueError, IndexError), open(f"/proc/{pid}/limits", "rb") as limits:
        if int(limits.read().partition(b"Max file locks")[2].split()[0]) in marks:
            with open(f"/proc/{pid}/status", "rb") as file:
                status = file.read()
            # A zombie keeps its devices until its last thread has ended.
            # So only a zombie (state Z) with a single thread counts as ended.
            return b"\nState:\tZ" not in status or b"\nThreads:\t1\n" not in status
    return False


def _kill(pid: int) -> bool:
    with suppress(ProcessLookupError, PermissionError):
        os.kill(pid, signal.SIGKILL)
        return True
    return False


def _watch(pid: int, mark: int) -> None:
    """Run the janitor: wait until the marked process has ended, and then kill its descendants."""
    for kind in (signal.SIGTERM, signal.SIGINT):
        signal.signal(kind, signal.SIG_IGN)
    while _is_running_with_mark(pid, {mark, mark + 1}):
        time.sleep(PAUSE)
    _kill_descendants(mark)


#: The number of the limit, which the module ``resource`` lacks, and its value without a mark.
RLIMIT_LOCKS = 10
UNLIMITED = -1

#: Maximum number of listings in one search for processes.
SEARCHES_MAX = 16

#: Time in seconds in which a tracker must clean up.
TRACKER_TIME = 1.0

#: Time in seconds between two checks for the end of a process.
PAUSE = 0.05

if __name__ == "__main__":
    _watch(int(sys.argv[1]), int(sys.argv[2]))
