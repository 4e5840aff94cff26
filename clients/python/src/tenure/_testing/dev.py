"""The process ``tenure dev``, which runs the nodes of a test cluster and carries out orders for faults.

An *order* is a line of text, such as ``kill n1``, that ``tenure dev --control`` reads from its standard input. ``tenure
dev`` can also run a copy of the *program* under test beside each node.
"""

from __future__ import annotations

import json
import os
import shutil
import signal
import subprocess
import sysconfig
import tempfile
import threading
import time
import warnings
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

from .._processes.lifeline import Tied
from ..errors import TenureError
from . import TIMEOUT
from .lines import Lines


@contextmanager
def running(nodes: int, directory: Path, environment: Mapping[str, str], program: Sequence[str] = ()) -> Iterator[Dev]:
    """Run ``tenure dev`` during the block.

    ``program`` holds the last arguments, which name a program to run beside the nodes.
    """
    command = [_binary(), "dev", "-n", str(nodes), "-o", "json", "--control", "--data", str(directory / "nodes")]
    dev_environment = {**environment, "TENURE_CONTEXT": str(directory)}
    if not program:
        # With a program, `TMPDIR` stays as it is, because the program may share files with its test there.
        dev_environment["TMPDIR"] = str(directory)
    with closing(Dev([*command, *program], directory / "log", dev_environment)) as dev:
        dev.wait_until_ready()
        yield dev


class Dev:
    """A running ``tenure dev``. Threads can share it."""

    def __init__(self, command: list[str], log: Path, environment: Mapping[str, str]) -> None:
        #: The HTTP addresses of the nodes, starting with ``n1``.
        self.addresses: list[str] = []
        #: For each node, the addresses of its program's ports by their environment variables.
        self.ports: list[dict[str, str]] = []
        #: The files with the output of the nodes and of their programs.
        self.logs: list[Path] = []
        #: True if an order has failed, or was interrupted.
        self.has_failed = False
        self._log = log
        self._warnings: list[str] = []
        with open(log, "wb") as file:
            pipes: dict[str, Any] = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "bufsize": 0}
            # `Tied` starts a child process that gets SIGTERM if this process dies.
            self._tied = Tied(command, signal.SIGTERM, stderr=file, env=environment, **pipes)
        self._lines = Lines(self._tied.process.stdout)
        self._order_lock = threading.Lock()
        #: The number of orders without a confirmation. Ctrl-C or the timeout of a test can interrupt the wait for one.
        self._unconfirmed = 0

    def wait_until_ready(self) -> None:
        """Wait until the nodes are ready."""
        text, deadline = b"", time.monotonic() + 2 * TIMEOUT
        # Once the nodes are ready, they are described in one indented JSON object, which ends with an unindented brace.
        while not text.endswith(b"\n}\n") and (line := self._lines.next(deadline)):
            text += line
        started = json.loads(text) if text.endswith(b"\n}\n") else {}
        self.addresses = [node["http"] for node in started.get("nodes", ())]
        for node in started.get("nodes", ()):
            program = node.get("program") or {}
            self.ports.append(program.get("ports", {}))
            self.logs += [Path(process["log"]) for process in (node, program) if "log" in process]
        if not self.addresses:
            output = text.decode(errors="replace") + self._log.read_text(errors="replace")
            raise TenureError(f"the cluster did not start: {output[-OUTPUT_MAX:]}", code="config")

    def order(self, order: str, on_event: Callable[[dict[str, Any]], None] = lambda line: None) -> dict[str, Any]:
        """Send an order, such as ``kill n1``, wait until it has been carried out, and return the reply."""
        assert self._tied.process.stdin is not None
        with self._order_lock:
            try:
                self._tied.process.stdin.write(f"{order}\n".encode())
            except (OSError, ValueError):
                raise TenureError(f"cannot {order}: the test cluster has ended", code="unreachable") from None
            self._unconfirmed += 1
            # Replies come in the order of the orders. Any replies to interrupted orders are skipped, so the last reply
            # is ours. A line with `event` is a notice, and confirms no order.
            while self._unconfirmed:
                if not (line := self._lines.next(time.monotonic() + 3 * TIMEOUT)):
                    output = self._log.read_text(errors="replace")[-OUTPUT_MAX:]
                    raise TenureError(f"the test cluster did not confirm `{order}`: {output}", code="unreachable")
                reply: dict[str, Any] = json.loads(line)
                if "event" in reply:
                    on_event(reply)
                else:
                    self._unconfirmed -= 1
                    self._warnings += reply["warnings"]
        if not reply["ok"]:
            self.has_failed = True
            raise TenureError("\n    ".join([f"`{order}` failed: {reply['error']}", *reply.get("causes", ())]))
        return reply

    def give_warnings(self, stacklevel: int) -> None:
        """Give each warning that the replies have carried as a :class:`RuntimeWarning`."""
        while self._warnings:
            warnings.warn(self._warnings.pop(0), RuntimeWarning, stacklevel=stacklevel + 1)

    def keep_logs(self) -> Path:
        """Copy the logs to a directory that outlives the cluster, and return it."""
        directory = Path(tempfile.mkdtemp(prefix="tenure-logs-"))
        for log in filter(Path.exists, self.logs):
            shutil.copy(log, directory)
        return directory

    def interrupt(self) -> None:
        """Stop the nodes in the middle of an order, and do not wait."""
        self.has_failed = True
        self._tied.process.terminate()

    def close(self) -> None:
        """Stop the nodes, including frozen ones, and wait until they have ended."""
        self._tied.process.terminate()
        try:
            self._tied.process.communicate(timeout=TIMEOUT)
        finally:
            self._tied.kill()
            self._tied.wait()


def _binary() -> str:
    found = os.environ.get("TENURE_BINARY") or shutil.which("tenure", path=sysconfig.get_path("scripts"))
    binary = shutil.which(found or "tenure")
    if binary is None:
        hint = "install the wheel that has it, add it to PATH, or name it in TENURE_BINARY"
        raise TenureError(f"the program `{found or 'tenure'}` was not found", code="config", hint=hint)
    return binary


#: Number of characters of the program's output that an error quotes.
OUTPUT_MAX = 2000
