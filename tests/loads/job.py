"""A named job, driven through the command line and observed over HTTP."""

import subprocess
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from client import TIMEOUT_S, Client, RequestError
from cluster import spawn
from map_job import Workers, run

COUNTS = ("total", "waiting", "done", "cancelled")


class Job:
    """A job whose lines are in the file `source`: the numbers from 1, unless the caller writes others."""

    def __init__(self, cluster: Workers, name: str, lines: int, arguments: list[str]) -> None:
        self.cluster, self.name = cluster, name
        self.source, self.log = cluster.folder / f"{name}.lines", cluster.folder / f"{name}.client"
        self.source.write_text("".join(f"{number}\n" for number in range(1, lines + 1)))
        self.log.touch()
        self.arguments = [f"--job={name}", f"--input={self.source}", "--folder=/", *arguments]

    def start_client(self) -> subprocess.Popen[bytes]:
        """Start a `map` that creates or resumes the job, and stays attached."""
        return spawn(self.cluster.command("map", *self.arguments), self.log, self.cluster.stack)

    def upload(self) -> None:
        run(self.cluster.command("map", "--detach", *self.arguments), self.source, [])

    def call(self, *words: str) -> tuple[int, str]:
        """Run `tenure job WORDS NAME`, and return the size and the hash of its output."""
        return run(self.cluster.command("job", *words, self.name), self.source, [])

    def until(self, is_so: Callable[[Any], bool], pause_s: float = 0.05) -> Any:
        """Return the first status with a property. Give up if the counts stand still. A missing job has no fields."""
        client, counts, changed = Client(self.cluster.http_ports[0]), None, time.monotonic()
        while time.monotonic() < changed + TIMEOUT_S:
            with suppress(RequestError):
                status = {job["name"]: job for job in client.get("/v1/jobs")["jobs"]}.get(self.name, {})
                if is_so(status):
                    return status
                if (latest := {name: status.get(name) for name in COUNTS}) != counts:
                    counts, changed = latest, time.monotonic()
            time.sleep(pause_s)
        raise SystemExit(f"the job `{self.name}` stands still at {counts}\n{self.log.read_text()[-2000:]}")
