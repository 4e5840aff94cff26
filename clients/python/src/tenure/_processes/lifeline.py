"""Starts a process that does not outlive this one.

Suppose that a worker is killed with ``SIGKILL``. It cannot stop its child processes any more, and they would keep
running tasks. So the worker starts them as :class:`Tied` processes, which Linux ends when the parent has died. Test
clusters start their processes in the same way.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any

from .._fork import PerProcess


class Tied:
    """A child process that is tied to the life of this one. It has its own process group.

    The child holds one end of a pipe, and this process the other one. When that is closed, Linux sends the signal
    ``ending`` to the whole group. That needs no code in the child, which may be stuck in a call.
    """

    def __init__(self, command: Sequence[str], ending: int, *, pass_fds: Sequence[int] = (), **options: Any) -> None:
        options.setdefault("stdin", subprocess.DEVNULL)
        theirs, self._ours = os.pipe()
        _OWN_ENDS.add(self._ours)
        try:
            with _starting.get():
                self.process: subprocess.Popen[bytes] = subprocess.Popen(
                    command, pass_fds=(theirs, *pass_fds), start_new_session=True, **options
                )
                _TIED.add(self.process.pid)
            if sys.platform == "linux":
                import fcntl

                # O_ASYNC makes the kernel send a signal when the other end is closed. F_SETSIG chooses the signal, and
                # the negative id makes the whole process group its receiver.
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

    def wait(self, on_end: Callable[[], None] | None = None) -> int:
        """Wait for the end of the process, end the rest of its group, and return the exit code. Call this once.

        ``on_end`` is called before the group is ended.
        """
        self._reap_group()
        code = self.process.wait()
        _TIED.discard(self.process.pid)
        if on_end is not None:
            on_end()
        self._kill_group()
        self._reap_group()
        _close(self._ours)
        return code

    def _reap_group(self) -> None:
        """Collect the orphans of the group until its leader has ended or it is empty.

        This is needed only if this process has the id 1, as in a container, and so inherits all orphans.
        """
        if os.getpid() == 1:
            _reap(os.P_PGID, self.process.pid)

    def _kill_group(self) -> None:
        with suppress(ProcessLookupError, PermissionError):
            os.killpg(self.process.pid, signal.SIGKILL)


def reap_orphans() -> None:
    """As process 1, collect all ended processes that are not tied. No other code may need their exit codes."""

    def reap() -> None:
        while True:
            _reap(os.P_ALL, 0)
            time.sleep(REAP_PAUSE)

    if os.getpid() == 1:
        threading.Thread(target=reap, name="tenure-orphans", daemon=True).start()


def _reap(id_type: int, number: int) -> None:
    """Collect these children as they end, until a tied one has ended or none is left."""
    with suppress(ChildProcessError):
        # WNOWAIT only looks at an ended child, so the exit code of a tied one stays for its owner.
        while ended := os.waitid(id_type, number, os.WEXITED | os.WNOWAIT):
            with _starting.get(), suppress(ChildProcessError):
                if ended.si_pid in _TIED:
                    return
                os.waitpid(ended.si_pid, os.WNOHANG)


def _close(*ends: int) -> None:
    for end in _OWN_ENDS.intersection(ends):
        _OWN_ENDS.discard(end)
        os.close(end)


#: Pause in seconds between two rounds of :func:`reap_orphans`. In it, the owner of a tied process can collect it.
REAP_PAUSE = 0.1

#: The ids of the tied processes, and the lock that is held until a new one is among them.
_TIED: set[int] = set()
_starting = PerProcess(threading.Lock)

#: The ends of the pipes that this process holds. A fork of it must not keep them open.
_OWN_ENDS: set[int] = set()

if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=lambda: _close(*_OWN_ENDS))
