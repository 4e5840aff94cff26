"""Starts a process that does not outlive this one."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Sequence
from contextlib import suppress
from typing import Any


class Tied:
    """A process with a process group of its own.

    The process holds one end of a pipe, and this process the other one. When that is closed, Linux sends a signal to
    the whole group. That needs no code in the process, which may be stuck in a call.
    """

    def __init__(self, command: Sequence[str], ending: int, *, pass_fds: Sequence[int] = (), **options: Any) -> None:
        theirs, self._ours = os.pipe()
        _OWN_ENDS.add(self._ours)
        try:
            self.process: subprocess.Popen[bytes] = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, pass_fds=(theirs, *pass_fds), start_new_session=True, **options
            )
            if sys.platform == "linux":
                import fcntl

                with suppress(ProcessLookupError):
                    fcntl.fcntl(theirs, fcntl.F_SETOWN, -self.process.pid)
                    fcntl.fcntl(theirs, fcntl.F_SETSIG, ending)
                    fcntl.fcntl(theirs, fcntl.F_SETFL, os.O_ASYNC)
        except BaseException:
            _close(self._ours)
            raise
        finally:
            os.close(theirs)

    def kill(self) -> None:
        """End the process and its group."""
        if self.process.returncode is None:
            self._kill_group()

    def wait(self) -> int:
        """Wait for the end of the process, end the rest of its group, and return the exit code. Call this once."""
        code = self.process.wait()
        self._kill_group()
        _close(self._ours)
        return code

    def _kill_group(self) -> None:
        with suppress(ProcessLookupError, PermissionError):
            os.killpg(self.process.pid, signal.SIGKILL)


def _close(*ends: int) -> None:
    for end in _OWN_ENDS.intersection(ends):
        _OWN_ENDS.discard(end)
        os.close(end)


#: The ends of the pipes that this process holds. A fork of it must not keep them open.
_OWN_ENDS: set[int] = set()

if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=lambda: _close(*_OWN_ENDS))
