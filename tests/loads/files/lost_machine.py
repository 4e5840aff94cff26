"""Checks outputs, failed logs and history after one machine is lost with its disk, and after all five are replaced."""

import json
import random
import shlex
import time
from argparse import ArgumentParser, Namespace
from collections.abc import Callable, Iterator
from typing import Any

from checks import expect, wait_for_count, wait_until
from job import Job
from map_job import run
from options import positive

from .machines import VOTERS, WORKERS, Machines

SMALLEST_BYTES, LARGEST_BYTES = 4000, 4_000_000
# Each line is the size of its output.
PRINT = 'seq "$0" inf | head -c "$0"'
VICTIMS: dict[str, Callable[[Machines], int]] = {
    "master": Machines.master_index,
    "voter": lambda cluster: (cluster.master_index() + 1) % len(VOTERS),
    "worker": lambda _: WORKERS[0],
}


def add_options(parser: ArgumentParser) -> None:
    parser.add_argument("--lines", type=positive, default=5000, help="number of outputs, of 4 kB to 4 MB")
    parser.add_argument(
        "--victim", nargs="+", choices=VICTIMS, default=list(VICTIMS), help="the lost machine; each gets a new cluster"
    )
    parser.add_argument("--profile", choices=("lan", "wan"), default="lan", help="timers of the nodes")


def measure(options: Namespace) -> Iterator[dict[str, object]]:
    # Without snapshots, a new voter would get the whole history from the log.
    flags = {index: [f"--snapshot-every={max(options.lines // 10, 20)}"] for index in VOTERS}
    for victim in options.victim:
        with Machines(options.binary, options.profile, flags) as cluster:
            began = time.monotonic()
            for figures in lose_and_replace(cluster, victim, options.lines):
                yield {"victim": victim, **figures, "seconds": round(time.monotonic() - began, 1)}
                began = time.monotonic()


def lose_and_replace(cluster: Machines, victim: str, lines: int) -> Iterator[dict[str, object]]:
    work = Work(cluster, lines)
    work.run()
    lost = VICTIMS[victim](cluster)
    cluster.lose(lost)
    yield {"step": "job", "lines": lines}
    others = [index for index in range(cluster.size) if index != lost]
    yield {"step": "read without the victim", **work.check(others)}
    cluster.rebuild(lost)
    for index in others:
        cluster.replace(index)
    yield {"step": "replace all"}
    yield {"step": "read from the new machines", **work.check([lost, *others])}


class Work:
    """A job, and two failed tasks on each machine. The record of one of them expires, so only the history has it."""

    def __init__(self, cluster: Machines, lines: int) -> None:
        self.cluster, self.lines = cluster, lines
        # Each run of a line appends one byte.
        self.runs = cluster.folder / "runs"
        self.runs.touch()
        self.job = Job(cluster, "outputs", 0, ["--", "sh", "-c", f"echo >>{shlex.quote(str(self.runs))}; {PRINT}"])
        self.job.source.write_text("".join(f"{size}\n" for size in sizes(lines)))
        self.expected = run(["xargs", "-n1", "sh", "-c", PRINT], self.job.source, [])
        self.logs: dict[str, str] = {}

    def run(self) -> None:
        self.fail_on_each_machine(keep="1s")
        wait_until("the records have expired", lambda: not self.cluster.master().get("/v1/tasks")["tasks"])
        self.fail_on_each_machine(keep="1d")
        self.job.upload()
        wait_for_count("runs", self.count_runs, self.lines)
        self.job.call("wait", "--timeout=2m")
        self.runs_at_end = self.count_runs()

    def fail_on_each_machine(self, keep: str) -> None:
        for index in range(self.cluster.size):
            log = f"failure {len(self.logs)}"
            self.logs[self.cluster.submit(index, f"echo {log}; exit 3", f"--keep={keep}")] = log
        wait_for_count("failures", lambda: len(self.history(VOTERS[0])["tasks"]), len(self.logs))

    def check(self, nodes: list[int]) -> dict[str, object]:
        """Read the outputs once, and the logs and the history at each of these nodes."""
        expect("size and hash of the outputs", self.job.call("attach"), self.expected)
        expect("the number of runs", self.count_runs(), self.runs_at_end)
        for index in nodes:
            self.check_history(index)
            logs = {task: self.cluster.call(index, "task", "logs", task) for task in self.logs}
            expect(f"the logs at {self.cluster.names[index]}", logs, self.logs)
        return {"equal_bytes": self.expected[0], "runs": self.count_runs(), "failed_logs": len(self.logs)}

    def check_history(self, index: int) -> None:
        history, subject = self.history(index), f"the history at {self.cluster.names[index]}"
        expect(f"the gaps in {subject}", history["gaps"], [])
        expect(f"the length of {subject}", len(history["tasks"]), self.lines + len(self.logs))
        done = {task["number"] for task in history["tasks"] if task["state"] == "done"}
        expect(f"the lines in {subject}", len(done), self.lines)
        failed = {task["id"] for task in history["tasks"] if task["state"] == "failed"}
        expect(f"the failures in {subject}", failed, set(self.logs))

    def history(self, index: int) -> Any:
        limit = self.lines + len(self.logs) + 1
        return json.loads(self.cluster.call(index, "task", "history", f"--limit={limit}", "--output=json"))

    def count_runs(self) -> int:
        return self.runs.stat().st_size


def sizes(count: int) -> list[int]:
    """Return shuffled sizes from the smallest to the largest, equally many of each order of magnitude."""
    growth = (LARGEST_BYTES / SMALLEST_BYTES) ** (1 / max(count - 1, 1))
    return random.Random(0).sample([round(SMALLEST_BYTES * growth**step) for step in range(count)], count)
