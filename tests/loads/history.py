"""The time to find one failed run of a schedule, after many other tasks have ended."""

import subprocess
import time
from argparse import ArgumentParser, Namespace
from collections.abc import Iterator
from pathlib import Path

from client import HOST, Client
from cluster import Tenure, environment
from options import positive

BATCH = 1_000
# The records stay for the shortest time, so that only the history has the tasks.
TASK = {"kind": "tenure.echo", "payload": 1, "keep_ms": 0}


class Busy(Tenure):
    def arguments(self, index: int, data: Path) -> list[str]:
        return [*super().arguments(index, data), "--slots=128", "--allow-exec"]

    def run(self, line: str) -> str:
        """Return the output of a command."""
        command = [str(self.binary), f"--node={HOST}:{self.http_ports[0]}", *line.split()]
        return subprocess.check_output(command, text=True, env=environment()).strip()


def add_options(parser: ArgumentParser) -> None:
    parser.add_argument("--tasks", type=positive, default=1_000_000, help="number of tasks that end after the run")


def measure(arguments: Namespace) -> Iterator[dict[str, object]]:
    with Busy(arguments.binary) as cluster:
        client = cluster.master()
        cluster.run("schedule add nightly --every 24h --retries 0 --keep 10s -- false")
        run = cluster.run("schedule run nightly")
        await_end(client, run)
        for first in range(0, arguments.tasks, BATCH):
            batch = client.post("/v1/tasks:batch", {"tasks": [TASK] * min(BATCH, arguments.tasks - first)})
            await_end(client, batch["tasks"][-1]["id"])
        size = sum(file.stat().st_size for file in cluster.folder.glob("0/history/*"))
        yield {"tasks": arguments.tasks, "history_mib": round(size / 2**20, 1)}
        # The last search reads every record.
        for search in ("history --schedule nightly --state failed --since 24h", f"get {run}", "history --kind exec"):
            begin = time.monotonic()
            found = cluster.run(f"task {search} -o name")
            if found != run:
                raise SystemExit(f"`tenure task {search}` has found {found!r} instead of {run}")
            yield {"command": f"task {search}", "seconds": round(time.monotonic() - begin, 3)}


def await_end(client: Client, task: str) -> None:
    if not client.get(f"/v1/tasks/{task}?wait=50s")["is_final"]:
        raise SystemExit(f"{task} has not ended")
