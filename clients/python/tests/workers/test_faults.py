"""One table of faults for the three sorts of worker: a node, ``tenure worker exec`` and Python."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from typing import NamedTuple

from real_cluster import RealCluster


class Case(NamedTuple):
    """A fault of the worker that runs the first attempt, and its cost for the task."""

    name: str
    first_attempt: str
    attempts: int
    failures: int
    sent: signal.Signals | None = None
    flags: tuple[str, ...] = ()


WAIT = "for _ in $(seq 600); do [ -e open ] && break; sleep 0.1; done"

CASES = (
    Case("broken", "exit 1", attempts=2, failures=1),
    Case("timed out", WAIT, attempts=2, failures=1, flags=("--attempt-timeout", "3s")),
    Case("killed", WAIT, attempts=2, failures=0, sent=signal.SIGKILL),
    Case("drained", WAIT, attempts=1, failures=0, sent=signal.SIGTERM),
)

MODULE = """
import subprocess, tenure

@tenure.task(name="script")
def script(*_):
    subprocess.run(["sh", "script"], check=True)
"""


class Faults(RealCluster):
    def test_a_node(self) -> None:
        (member,) = self.client.members()
        node = ["node", "--cluster", "dev", "--join", member["link"], "--ephemeral", "--never-vote", "--allow-exec"]
        ports = ["--listen", "127.0.0.1:0", "--http", "127.0.0.1:0"]
        self.check([os.environ["TENURE_BINARY"], *node, *ports], ["exec", "--", "sh", str(self.folder / "script")])

    def test_worker_exec(self) -> None:
        self.check([os.environ["TENURE_BINARY"], "worker", "exec", "script", "--", "sh", "script"], ["script"])

    def test_python(self) -> None:
        (self.folder / "scripts.py").write_text(MODULE)
        self.check([sys.executable, "-m", "tenure", "worker", "scripts.py", "--processes", "1"], ["script"])

    def check(self, command: list[str], work: list[str]) -> None:
        worker = self.start(command)
        for case in CASES:
            folder = self.folder / case.name
            folder.mkdir()
            script = f"cd '{folder}'; [ -e begun ] && exit; touch begun; {case.first_attempt}"
            (self.folder / "script").write_text(script)
            task = self.tenure("submit", "--queue", "--needs", "faulty=yes", *case.flags, *work).strip()
            self.until((folder / "begun").exists)
            if case.sent == signal.SIGKILL:
                worker.kill()
                worker = self.start(command)
            elif case.sent:
                worker.send_signal(case.sent)
                (folder / "open").touch()
            self.tenure("task", "wait", task, "--timeout", "60s")
            (folder / "open").touch()
            found = json.loads(self.tenure("task", "get", task, "-o", "json"))
            cost = found["attempts"], found["budget"]["failures"]
            self.assertEqual(cost, (case.attempts, case.failures), case.name)
        self.assertEqual(worker.wait(60), 0, self.said())

    def start(self, command: list[str]) -> subprocess.Popen[bytes]:
        end = command.index("--") if "--" in command else len(command)
        return self.process([*command[:end], "--label", "faulty=yes", *command[end:]])
