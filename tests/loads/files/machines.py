"""A cluster of three voters and two ephemeral workers, whose machines can be lost and replaced."""

import itertools
import shutil
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path
from typing import Self

from checks import CheckError, expect
from client import HOST, TIMEOUT_S
from cluster import environment, spawn
from map_job import Workers

VOTERS = (0, 1, 2)
WORKERS = (3, 4)
# The limit for a step that moves all files of a machine.
TRANSFER_TIMEOUT_S = 600
LOG_LINES_SHOWN = 15


class Machines(Workers):
    """Each machine is a node with one directory, which also has its temporary files."""

    size = len(VOTERS + WORKERS)

    def __init__(self, binary: Path, profile: str, flags: dict[int, list[str]] | None = None) -> None:
        super().__init__(binary, profile)
        self.flags = flags or {}
        self.names: dict[int, str] = {}
        self.serials = itertools.count()

    def __enter__(self) -> Self:
        super().__enter__()
        with ExitStack() as stack:
            stack.push(self)
            for index in range(self.size):
                self.wait_until_ready(index)
            stack.pop_all()
        return self

    def __exit__(self, *error: object) -> None:
        with self.stack:
            if any(error):
                for log in sorted(self.folder.glob("*.log")):
                    lines = log.read_text(errors="replace").splitlines()[-LOG_LINES_SHOWN:]
                    print(f"== the end of {log.name}", *lines, sep="\n", file=sys.stderr)

    def arguments(self, index: int, data: Path) -> list[str]:
        arguments = super().arguments(index, data)
        if index in WORKERS:
            arguments[arguments.index(f"--data={data}")] = "--ephemeral"
        return [*arguments, f"--label=name={self.names[index]}", *self.flags.get(index, [])]

    def start(self, index: int, stack: ExitStack) -> subprocess.Popen[bytes]:
        self.names[index] = f"m{next(self.serials)}"
        disk = self.folder / str(index)
        disk.mkdir()
        command = ["env", f"TMPDIR={disk}", f"NO_PROXY={HOST}", str(self.binary), *self.arguments(index, disk / "data")]
        return spawn(command, self.folder / f"{self.names[index]}.log", stack)

    def lose(self, index: int) -> None:
        """Kill a node, and delete its directory."""
        self.processes[index].kill()
        self.processes[index].wait()
        shutil.rmtree(self.folder / str(index))

    def rebuild(self, index: int) -> None:
        """Start an empty machine at the address of a lost one."""
        self.processes[index] = self.start(index, self.stack)
        self.wait_until_ready(index)

    def replace(self, index: int) -> None:
        """Follow the recipe "Replace a machine" of docs/operating/operations.md."""
        self.processes[index].terminate()
        expect(f"the exit code of {self.names[index]}", self.processes[index].wait(TIMEOUT_S), 0)
        self.lose(index)
        self.rebuild(index)

    def wait_until_ready(self, index: int) -> None:
        self.call(index, "status", "--exit-when-ready", f"--timeout={3 * TIMEOUT_S:.0f}s")

    def submit(self, index: int, script: str, *flags: str) -> str:
        """Submit a shell script that runs once, on this machine. Return its task."""
        where = f"--needs=name={self.names[index]}"
        return self.call(
            index, "submit", "exec", "--output=name", "--queue", "--retries=0", where, *flags, "--", "sh", "-c", script
        )

    def call(self, index: int, *words: str) -> str:
        """Run a command of `tenure` that knows only this node, and return its output."""
        command = [str(self.binary), f"--node={HOST}:{self.http_ports[index]}", *words]
        ended = subprocess.run(
            command,
            input="",
            capture_output=True,
            text=True,
            env=environment(),
            timeout=TRANSFER_TIMEOUT_S,
            check=False,
        )
        if ended.returncode:
            raise CheckError(f"`tenure {' '.join(words)}` has ended with {ended.returncode}: {ended.stderr}")
        return ended.stdout.strip()
