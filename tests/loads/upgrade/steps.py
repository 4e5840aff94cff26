"""Tasks with steps that meet nodes and Python workers of both releases. Their code is in `handlers/releases.py`."""

import json
import os
import sys
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from checks import expect, wait_until
from client import TIMEOUT_S
from cluster import spawn
from order_faults import PAUSE_S
from workflows import ROOT, drain

from .nodes import VOTERS, Node, Nodes
from .traffic import Traffic

WAITS = ("sleep", "signal", "call", "map", "pause", "gather", "first")
NEW_PACKAGE = ROOT / "clients/python/src"


class Steps:
    """Each task needs a label `line`, which names the package of the worker that ends it."""

    def __init__(self, nodes: Nodes, traffic: Traffic, old_package: Path) -> None:
        self.nodes, self.traffic = nodes, traffic
        self.packages = {"old": old_package, "new": NEW_PACKAGE}
        self.sleepers: dict[str, dict[str, str]] = {}
        self.journal = nodes.folder / "journal"
        self.journal.touch()

    @property
    def node(self) -> Node:
        return self.nodes.all[VOTERS[0]]

    def fall_asleep(self) -> None:
        """Let old workers bring a task to each kind of wait."""
        for line in self.packages:
            with self.worker(self.packages["old"], line, "early"):
                self.sleepers[line] = {wait: self.start_sleeper(wait, line) for wait in WAITS}

    def start_sleeper(self, wait: str, line: str) -> str:
        kind = "releases.branches" if wait == "gather" else "releases.sleeper"
        task = self.submit(kind, [wait, line], f"{line}-{wait}", line)
        wait_until(f"{task} sleeps", lambda: "waits_for" in self.node.get(f"tasks/{task}"))
        if wait == "first":
            self.node.post(f"tasks/{task}/signals/event/queue", value='"old"')
            wait_until(f"{task} races", lambda: self.node.get(f"tasks/{task}").get("waits_for", {}).get("name") == wait)
        if wait == "pause":
            self.node.post(f"tasks/{task}/signals/pause", value='"yes"')
            wait_until(f"{task} pauses", lambda: "pause" in self.node.get(f"tasks/{task}"))
        return task

    def hand_over(self) -> None:
        """Let an old worker gather, drain it between two steps, and let a new worker continue."""
        with self.worker(self.packages["old"], "relay", "early"):
            task = self.submit("releases.relay", [], "relay", "relay")
            wait_until("the relay has gathered", lambda: "relay/lap-1" in self.journal.read_text())
        with self.worker(NEW_PACKAGE, "relay", "late"):
            self.check_end(task)

    def wake(self) -> dict[str, object]:
        for line, tasks in self.sleepers.items():
            with self.worker(self.packages[line], line, "late"):
                self.node.post(f"tasks/{tasks['sleep']}/steps/skip", name="sleep")
                self.node.post(f"tasks/{tasks['signal']}/signals/signal", value='"yes"')
                self.node.post(f"tasks/{tasks['gather']}/signals/signal", value='"yes"')
                self.node.post(f"tasks/{tasks['first']}/signals/event/queue", value='"new"')
                for task in tasks.values():
                    self.check_end(task)
        return {"stage": "woken", **{f"{line}_workers": list(tasks) for line, tasks in self.sleepers.items()}}

    def submit(self, kind: str, payload: object, key: str, line: str) -> str:
        task = self.node.post("tasks", kind=kind, payload=payload, once_key=key, needs={"line": line}, queue=True)
        return str(task["id"])

    def check_end(self, task: str) -> None:
        wait_until(f"{task} has ended", lambda: self.node.get(f"tasks/{task}")["is_final"], PAUSE_S + TIMEOUT_S)
        status = self.node.get(f"tasks/{task}")
        expect(f"the state of {task}: {status.get('message')}", status["state"], "done")
        expect(f"the workers of the first and last step of {task}", json.loads(status["output"]), ["early", "late"])
        runs = Counter(self.journal.read_text().splitlines())
        expect("the steps that ran twice", [key for key, count in runs.items() if count > 1], [])

    @contextmanager
    def worker(self, package: Path, line: str, stage: str) -> Iterator[None]:
        variables = [
            *self.traffic.variables(VOTERS[0]),
            f"PYTHONPATH={package}{os.pathsep}{ROOT / 'tests/loads/handlers'}",
            "PYTHONDONTWRITEBYTECODE=1",
            f"LOAD_JOURNAL={self.journal}",
            f"LOAD_STAGE={stage}",
        ]
        labels = [f"--label=line={line}", f"--label=stage={stage}"]
        command = ["env", *variables, sys.executable, "-m", "tenure", "worker", "releases", "--slots=4", *labels]
        worker = spawn(command, self.nodes.folder / "steps.log", self.nodes.stack)
        yield
        drain(worker)
