"""Sends signals to a process and all of its descendants, which may have their own sessions.

A test that freezes or kills a worker must also reach the processes that the worker has started. A signal to its process
group would miss those with their own session (``setsid``).
"""

from __future__ import annotations

import os
import signal
import subprocess
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from .._processes import marks


class Family:
    """A process that has not started others yet, and its future descendants.

    On Linux, the process gets a *mark*, a number that its descendants inherit and by which they are found (see
    ``_processes/marks.py``). A helper process, the *janitor*, kills the marked processes when the first one has ended,
    even if they are frozen and the test is dead. So janitors are never frozen or killed with a family.
    """

    def __init__(self, pid: int) -> None:
        self._pid = pid
        self._mark = marks.give_mark(pid)
        self._janitor = marks.Janitor(pid, self._mark) if self._mark else None

    def pause(self) -> set[int]:
        """Freeze all members, including any that start in the meantime, and return their ids."""
        frozen: set[int] = set()
        for _ in range(marks.SEARCHES_MAX):
            if not (new := self._members() - frozen):
                break
            self._send(new, signal.SIGSTOP)
            frozen |= new
        return frozen

    def resume(self) -> None:
        self._send(self._members(), signal.SIGCONT)

    def kill(self) -> None:
        """Kill all members. They are frozen first, so that none of them can report the death of another."""
        self._send(self.pause(), signal.SIGKILL)

    def finish(self) -> None:
        """Kill the remaining descendants of the ended process, and wait until they have ended."""
        if self._janitor:
            self._janitor.finish()

    def _members(self) -> set[int]:
        # This leaves out the janitors, whose program is the file of `marks`.
        parents = {pid: parent for pid, parent, command in _processes() if marks.__file__ not in command}
        members = {self._pid, *(marks.marked(self._mark) if self._mark else ())} & parents.keys()
        while new := {pid for pid, parent in parents.items() if parent in members} - members:
            members |= new
        return members

    def _send(self, members: set[int], kind: int) -> None:
        # The first process of the family gets the signal before its descendants.
        for pid in sorted(members, key=lambda pid: pid != self._pid):
            with suppress(ProcessLookupError, PermissionError):
                os.kill(pid, kind)


def _processes() -> Iterator[tuple[int, int, str]]:
    """Yield the id, the parent's id and the command line of each process."""
    if not marks.has_proc():
        table = subprocess.check_output(["ps", "-A", "-ww", "-o", "pid=", "-o", "ppid=", "-o", "command="])
        for line in os.fsdecode(table).splitlines():
            words = line.split()
            yield int(words[0]), int(words[1]), line
        return
    for pid in marks.process_ids():
        with suppress(OSError, IndexError):
            parent = int(Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()[1])
            yield pid, parent, os.fsdecode(Path(f"/proc/{pid}/cmdline").read_bytes())
