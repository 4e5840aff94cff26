"""The workers of a test cluster, and their faults.

A test can kill, pause or restart a worker, to see what happens to its tasks. ``ClusterWorker`` is the object that the
test holds, and it outlives restarts. ``_Process`` is one process of that worker. Its *family* is that process with all
its descendants, and it is *tied* to the test process, so that it is killed when the test process ends.
"""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

from .._processes.lifeline import Tied
from .._worker import modules
from ..errors import TenureError
from . import TIMEOUT
from .family import Family
from .lines import Lines
from .timeline import Timeline
from .worker_main import Settings


class ClusterWorker:
    """A worker of a test cluster.

    A signal reaches the worker's processes and the programs that its tasks have started. If the worker runs inside the
    test process, every method raises :class:`RuntimeError`.
    """

    def __init__(self, name: str, kinds: Collection[str], timeline: Timeline, settings: Settings | None = None) -> None:
        #: The worker's name in task histories. Workers in their own processes are named ``w1``, ``w2`` and so on.
        self.name = name
        self._kinds = kinds
        self._timeline = timeline
        #: ``None`` for a worker inside the test process.
        self._settings = settings
        self._process: _Process | None = None
        self._is_paused = False

    def __repr__(self) -> str:
        return f"ClusterWorker({self.name})"

    @property
    def pid(self) -> int | None:
        """The id of the worker's main process, or ``None`` if the test has stopped it."""
        if self._settings is None:
            return os.getpid()
        return self._process.popen.pid if self._process else None

    def kill(self) -> None:
        """Kill the worker with SIGKILL, and wait until it has ended. It stays down until :meth:`restart`."""
        self._note("kill")
        self._end()

    def shutdown(self, timeout: float = TIMEOUT) -> None:
        """Send SIGTERM to the worker's main process, and wait until it has finished its running tasks and ended.

        After ``timeout`` seconds, this kills the worker and raises :class:`TimeoutError`.
        """
        self._note("shutdown")
        self._shut_down(timeout)

    def restart(self) -> None:
        """Start the worker again, and wait until it has registered. A worker that is running is shut down first."""
        self._note("restart")
        self._shut_down(TIMEOUT)
        self._start()

    def pause(self) -> None:
        """Freeze the worker with SIGSTOP, until :meth:`resume`. Its tasks are retried when its lease has expired."""
        self._note("pause")
        if self._process:
            self._is_paused = True
            self._process.family.pause()

    def resume(self) -> None:
        """Let a paused worker continue. If its lease has expired, it stops its tasks and registers again."""
        self._note("resume")
        if self._process:
            self._process.family.resume()
            self._is_paused = False

    def _is_active(self) -> bool:
        return self.pid is not None and not self._is_paused

    def _note(self, verb: str) -> None:
        """Record a fault in the timeline. Raises :class:`RuntimeError` for a worker inside the test process."""
        if self._settings is None:
            raise RuntimeError(
                f"cannot {verb} the worker {self.name}, because it runs in threads of the test process; "
                "pass workers=1 to cluster() or fixture() to run it in its own process"
            )
        self._timeline.note(f"{verb} worker {self.name}")

    def _start(self) -> None:
        assert self._settings is not None
        if modules.is_loading:
            raise RuntimeError('workers import this module; start the cluster under `if __name__ == "__main__":`')
        self._process = _Process(self._settings.nodes)
        try:
            self._process.register(self._settings)
        except BaseException:
            self._end()
            raise

    def _shut_down(self, timeout: float) -> None:
        try:
            if self._process:
                self._process.shut_down(timeout)
        except subprocess.TimeoutExpired:
            raise TimeoutError(f"the worker {self.name} has not exited within {timeout:g} s after SIGTERM") from None
        finally:
            self._end()

    def _end(self) -> None:
        """Kill whatever is left of the worker's process and its family."""
        process, self._process, self._is_paused = self._process, None, False
        if process:
            process.end()


class _Process:
    """One run of a worker. It starts no children before it has its settings, so all of them belong to its family."""

    def __init__(self, nodes: list[str]) -> None:
        # The worker gets the same interpreter options as the test process, such as `-O` or `-W`.
        flags = subprocess._args_from_interpreter_flags()  # type: ignore[attr-defined]
        command = [sys.executable, *flags, "-c", _PROGRAM, str(Path(__file__).parents[2])]
        environment = {**os.environ, "TENURE_NODES": ",".join(nodes)}
        self._tied = Tied(command, signal.SIGKILL, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=environment)
        self.popen = self._tied.process
        self.family = Family(self.popen.pid)

    def register(self, settings: Settings) -> None:
        assert self.popen.stdin is not None
        with suppress(BrokenPipeError), self.popen.stdin as stdin:
            stdin.write(json.dumps(settings).encode() + b"\n")
        # The worker prints one line of JSON: ``null`` when it has registered, or else the reason why it cannot.
        line = Lines(self.popen.stdout).next(time.monotonic() + TIMEOUT)
        why = json.loads(line) if line else f"it has exited, or has not registered within {TIMEOUT:g} s"
        if why is not None:
            raise TenureError(f"the worker {settings.name} did not start: {why}", code="config")

    def shut_down(self, timeout: float) -> None:
        self.family.resume()
        self.popen.terminate()
        self.popen.wait(timeout)

    def end(self) -> None:
        with self.popen:
            if self.popen.returncode is None:
                self.family.kill()
            self._tied.kill()
            self._tied.wait(self.family.finish)


#: The program of a worker process. It removes the current directory from ``sys.path``, because the files of the
#: application must not hide modules of Python while this package is imported.
_PROGRAM = (
    "import sys; sys.path[:] = [sys.argv[1], *filter(None, sys.path)]; "
    "from tenure._testing.worker_main import main; main()"
)
