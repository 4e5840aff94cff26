"""A base for tests with a real cluster, and with workers of the command line."""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
import unittest
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from waiting import until

import tenure.testing

TESTS = Path(__file__).resolve().parent


class RealCluster(unittest.TestCase):
    #: The tasks that threads of the test run.
    functions: tuple[Any, ...] = ()

    def setUp(self) -> None:
        self.stack = ExitStack()
        self.addCleanup(self.stack.close)
        self.folder = Path(self.stack.enter_context(tempfile.TemporaryDirectory()))
        self.client = self.stack.enter_context(tenure.testing.cluster(*self.functions))

    def python(self, *words: str, wrapper: tuple[str, ...] = (), **options: Any) -> subprocess.Popen[bytes]:
        """Start Python in the test's directory."""
        return self.process([*wrapper, sys.executable, *words], **options)

    def process(self, command: list[str], **options: Any) -> subprocess.Popen[bytes]:
        with open(self.folder / "said", "ab") as said:
            process = subprocess.Popen(command, cwd=self.folder, stdout=said, stderr=said, **options)
        self.stack.callback(process.wait)
        self.stack.callback(process.kill)
        return process

    def worker(self, *flags: str) -> subprocess.Popen[bytes]:
        return self.python("-m", "tenure", "worker", str(TESTS / "jobs.py"), *in_threads(flags))

    def said(self) -> str:
        return (self.folder / "said").read_text()

    def tenure(self, *words: str) -> str:
        return subprocess.run([os.environ["TENURE_BINARY"], *words], capture_output=True, text=True, check=True).stdout

    until = staticmethod(until)

    def begun(self, name: str) -> int:
        """Wait until a function has begun, and return the id of its process."""
        self.until((self.folder / name).exists)
        return int((self.folder / name).read_text())

    def open_gate(self) -> None:
        (self.folder / "open").touch()


def in_threads(flags: tuple[str, ...]) -> tuple[str, ...]:
    """Return the flags of a worker that has four threads in one process, unless they choose otherwise."""
    return flags if any(flag.startswith(("--slots", "--processes")) for flag in flags) else (*flags, "--slots=4")


def is_alive(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    except OSError:
        return False


def shell(script: str) -> tenure.Call[Any]:
    return tenure.Call("exec", [{"command": ["sh", "-c", script]}])
