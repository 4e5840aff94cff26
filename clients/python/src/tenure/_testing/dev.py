"""The process ``tenure dev``, which runs the nodes of a test cluster and carries out orders for faults."""

from __future__ import annotations

import json
import os
import shutil
import signal
import subprocess
import sysconfig
import threading
import time
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

from .._processes.lifeline import Tied
from ..errors import TenureError
from . import TIMEOUT
from .lines import Lines


@contextmanager
def running(nodes: int, directory: Path, environment: Mapping[str, str]) -> Iterator[Dev]:
    """Run ``tenure dev`` during the block. An older binary runs without ``--control``, and then refuses orders."""
    command = [_binary(), "dev", "-n", str(nodes), "-o", "json"]
    own = {**environment, "TENURE_CONTEXT": str(directory), "TMPDIR": str(directory)}
    for flags in (["--control"], []):
        with closing(Dev([*command, *flags], directory / "log", own)) as dev:
            if dev.wait_until_ready():
                yield dev
                return


class Dev:
    """A running ``tenure dev``. Threads can share it."""

    def __init__(self, command: list[str], log: Path, environment: Mapping[str, str]) -> None:
        #: The HTTP addresses of the nodes, starting with ``n1``.
        self.addresses: list[str] = []
        self._command = command
        self._log = log
        with open(log, "wb") as file:
            pipes: dict[str, Any] = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "bufsize": 0}
            self._tied = Tied(command, signal.SIGTERM, stderr=file, env=environment, **pipes)
        self._lines = Lines(self._tied.process.stdout)
        self._ordering = threading.Lock()
        #: The number of orders without a confirmation. Ctrl-C or the timeout of a test can interrupt the wait for one.
        self._unconfirmed = 0

    def wait_until_ready(self) -> bool:
        """Wait until the nodes are ready. Returns false if the binary does not know ``--control``."""
        text, deadline = b"", time.monotonic() + TIMEOUT
        while not text.endswith(b"\n}\n") and (line := self._lines.next(deadline)):
            text += line
        started = json.loads(text) if text.endswith(b"\n}\n") else {}
        self.addresses = [node["http"] for node in started.get("nodes", ())]
        if self.addresses:
            return True
        output = text.decode(errors="replace") + self._log.read_text(errors="replace")
        if "--control" in self._command and "unexpected argument" in output and "--control" in output:
            return False
        raise TenureError(f"the cluster did not start: {output[-OUTPUT_MAX:]}", code="config")

    def check_control(self) -> None:
        """Raise an error if the binary takes no orders."""
        if "--control" not in self._command:
            why = f"{self._command[0]} cannot inject faults into nodes, because it lacks `tenure dev --control`"
            raise TenureError(why, code="config", hint="upgrade `tenure`, or name a newer one in TENURE_BINARY")

    def order(self, order: str) -> None:
        """Send an order, such as ``kill n1``, and wait until it has been carried out."""
        assert self._tied.process.stdin is not None
        with self._ordering:
            try:
                self._tied.process.stdin.write(f"{order}\n".encode())
            except (OSError, ValueError):
                raise TenureError(f"cannot {order}: the test cluster has ended", code="unreachable") from None
            self._unconfirmed += 1
            while self._unconfirmed:
                if not (line := self._lines.next(time.monotonic() + 2 * TIMEOUT)):
                    output = self._log.read_text(errors="replace")[-OUTPUT_MAX:]
                    raise TenureError(f"the test cluster did not confirm `{order}`: {output}", code="unreachable")
                self._unconfirmed -= 1
        if not (reply := json.loads(line))["ok"]:
            raise TenureError(f"`{order}` failed: {reply['error']}")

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
